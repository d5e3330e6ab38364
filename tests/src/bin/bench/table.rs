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
