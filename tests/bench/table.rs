//! Formats benchmark results as Markdown tables.

use crate::median;

/// Prints a Markdown table. Each row is a name and its cells. Cells beyond the last column are ignored.
pub(crate) fn print_table(title: &str, columns: &[&str], rows: impl IntoIterator<Item = (String, Vec<String>)>) {
    println!("\n| {title} | {} |\n|---|{}", columns.join(" | "), "---|".repeat(columns.len()));
    for (name, cells) in rows {
        println!("| {name} | {} |", cells[..columns.len()].join(" | "));
    }
}

/// Formats the median, minimum and maximum of `values` with `decimals` decimal places. Returns an empty string if there
/// are no values.
pub(crate) fn spread(values: impl Iterator<Item = f64>, decimals: usize) -> String {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let (Some(min), Some(max)) = (values.first(), values.last()) else { return String::new() };
    format!("{:.decimals$} ({min:.decimals$} to {max:.decimals$})", median(&values))
}

/// Describes the host's CPU and kernel.
pub(crate) fn host_description() -> String {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let info = read("/proc/cpuinfo");
    let model = info
        .lines()
        .find_map(|line| line.strip_prefix("model name"))
        .map_or("", |text| text.trim_start_matches([':', ' ', '\t']));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    format!("{cores} cores of {model}, Linux {}", read("/proc/sys/kernel/osrelease").trim())
}

/// The named results of one measurement.
pub(crate) type Figures = Vec<(String, f64)>;
/// A name, and the function that runs one measurement.
pub(crate) type Contender<'a> = (String, Box<dyn Fn() -> Figures + 'a>);

pub(crate) fn contender<'a>(name: impl Into<String>, measure: impl Fn() -> Figures + 'a) -> Contender<'a> {
    (name.into(), Box::new(measure))
}

/// Measures the contenders whose name contains `only` in interleaved rounds, and prints a row for each.
pub(crate) fn compare(title: &str, mut contenders: Vec<Contender<'_>>, only: &str, rounds: u32) {
    contenders.retain(|(name, _)| name.contains(only));
    let mut results = vec![Figures::new(); contenders.len()];
    for round in 1..=rounds {
        for ((name, measure), figures) in contenders.iter().zip(&mut results) {
            eprint!("\rround {round} of {rounds}: {title}, {name:<40}");
            // Write back earlier data, so that it does not slow down this measurement's flushes.
            nix::unistd::sync();
            figures.extend(measure());
        }
    }
    eprintln!();
    let mut columns = Vec::new();
    for (name, _) in results.iter().flatten() {
        columns.extend((!columns.contains(&name.as_str())).then_some(name.as_str()));
    }
    let rows = contenders.into_iter().zip(&results).map(|((name, _), figures)| {
        let cell = |column| spread(figures.iter().filter(|(name, _)| name == column).map(|(_, value)| *value), 1);
        (name, columns.iter().map(cell).collect())
    });
    println!("{}. Medians of the rounds, with the minimum and maximum in parentheses.", host_description());
    print_table(title, &columns, rows);
    println!();
}
