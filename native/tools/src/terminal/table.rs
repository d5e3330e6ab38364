//! Aligned tables and colored text for command output.
//!
//! Columns are aligned by display width, so that CJK text lines up. Color is used only if stdout is a terminal and
//! `NO_COLOR` is not set.
//!
//! Invariant: the text of every cell is escaped, so callers pass untrusted text as it is.

use anstyle::{AnsiColor, Style};
use unicode_width::UnicodeWidthStr as _;

use super::escape;

/// The meaning of a piece of text, which determines its color.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tone {
    #[default]
    Plain,
    Heading,
    /// Text of little interest, such as a system topic.
    Muted,
    Good,
    Warning,
    Bad,
}

impl Tone {
    /// Returns `text` in this tone's color if stdout shows colors, and unchanged otherwise. Does not escape `text`.
    pub fn paint(self, text: &str) -> String {
        self.paint_if(has_color(), text)
    }

    fn paint_if(self, color: bool, text: &str) -> String {
        let style = match self {
            Self::Plain => Style::new(),
            Self::Heading => Style::new().bold(),
            Self::Muted => Style::new().dimmed(),
            Self::Good => AnsiColor::Green.on_default(),
            Self::Warning => AnsiColor::Yellow.on_default(),
            Self::Bad => AnsiColor::Red.on_default().bold(),
        };
        if color && !text.is_empty() { format!("{style}{text}{style:#}") } else { text.to_owned() }
    }
}

fn has_color() -> bool {
    anstream::AutoStream::choice(&std::io::stdout()) != anstream::ColorChoice::Never
}

/// One value in a table. Strings convert to left-aligned cells, and integers to right-aligned cells.
#[derive(Clone, Debug, Default)]
pub struct Cell {
    text: String,
    is_number: bool,
    tone: Tone,
}

impl Cell {
    /// Returns a right-aligned cell, for a formatted quantity such as `1.5 ms`.
    pub fn number(text: impl AsRef<str>) -> Self {
        Self { is_number: true, ..text.as_ref().into() }
    }

    /// Returns a cell for a number of unprocessed messages, which is highlighted unless it is 0.
    pub fn backlog(messages: u64) -> Self {
        Self::from(messages).tone(if messages > 0 { Tone::Warning } else { Tone::Plain })
    }

    /// Returns a cell with the time elapsed since `at`, in Unix milliseconds. An `at` of 0 means never.
    pub fn age(at: i64) -> Self {
        format_age(crate::args::time::now_ms(), at).into()
    }

    #[must_use]
    pub fn tone(self, tone: Tone) -> Self {
        Self { tone, ..self }
    }
}

pub fn format_age(now: i64, at: i64) -> String {
    let seconds = (now - at).max(0) / 1000;
    match seconds {
        _ if at <= 0 => "-".into(),
        0..120 => format!("{seconds} s ago"),
        120..7200 => format!("{} min ago", seconds / 60),
        7200..172_800 => format!("{} h ago", seconds / 3600),
        _ => format!("{} days ago", seconds / 86_400),
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Self {
        Self { text: escape::line(text), ..Self::default() }
    }
}

impl From<&String> for Cell {
    fn from(text: &String) -> Self {
        text.as_str().into()
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

/// A missing value is shown as `-`.
impl<T: Into<Cell>> From<Option<T>> for Cell {
    fn from(value: Option<T>) -> Self {
        value.map_or_else(|| "-".into(), Into::into)
    }
}

macro_rules! integer_cells {
    ($($integer:ty),*) => {$(
        impl From<$integer> for Cell {
            fn from(number: $integer) -> Self {
                Self::number(number.to_string())
            }
        }
    )*};
}

integer_cells!(i32, i64, u32, u64, usize);

/// A table with two spaces between columns. A column that contains a number is right-aligned.
#[derive(Debug, Default)]
pub struct Table {
    rows: Vec<Vec<Cell>>,
}

impl Table {
    /// Returns a table with a header row. [`Table::default`] returns one without.
    pub fn new(columns: &[&str]) -> Self {
        Self { rows: vec![columns.iter().map(|name| Cell::from(*name).tone(Tone::Heading)).collect()] }
    }

    pub fn row(&mut self, cells: impl IntoIterator<Item = Cell>) {
        self.rows.push(cells.into_iter().collect());
    }

    /// Adds a row with a label and a value.
    pub fn field(&mut self, label: &str, value: impl Into<Cell>) {
        self.row([Cell::from(label).tone(Tone::Heading), value.into()]);
    }

    /// Prints an empty line and the table, unless the table has only its header.
    pub fn print_section(&self) {
        if self.rows.len() > 1 && super::print_line("") {
            self.print();
        }
    }

    /// Prints the table to stdout. Stops if the pipe is closed.
    pub fn print(&self) {
        let _ = self.lines(has_color()).iter().all(|line| super::print_line(line));
    }

    /// Returns the lines of the table, without trailing spaces.
    pub fn lines(&self, color: bool) -> Vec<String> {
        let mut columns = vec![(0, false); self.rows.iter().map(Vec::len).max().unwrap_or(0)];
        for row in &self.rows {
            for (cell, (width, is_numeric)) in row.iter().zip(&mut columns) {
                *width = cell.text.width().max(*width);
                *is_numeric |= cell.is_number;
            }
        }
        let line = |row: &Vec<Cell>| {
            let cells = row.iter().zip(&columns).map(|(cell, &(width, is_numeric))| {
                let text = cell.tone.paint_if(color, &cell.text);
                let padding = " ".repeat(width - cell.text.width());
                if is_numeric { padding + &text } else { text + &padding }
            });
            cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
        };
        self.rows.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_by_display_width_with_numbers_on_the_right() {
        let mut table = Table::new(&["KEY", "LAG", "NOTE"]);
        table.row(["订单号".into(), 7.into(), "".into()]);
        table.row(["long".into(), 12345.into(), "a\nb".into()]);
        table.row(["x".into(), None::<u64>.into(), "y".into()]);
        assert_eq!(
            table.lines(false),
            ["KEY       LAG  NOTE", "订单号      7", r"long    12345  a\nb", "x           -  y"]
        );
    }

    #[test]
    fn ages_are_formatted_for_reading() {
        let now = 1_700_000_000_000;
        for (ms, text) in [(999, "0 s ago"), (7_199_999, "119 min ago"), (90_000_000, "25 h ago"), (now, "-")] {
            assert_eq!(format_age(now, now - ms), text);
        }
    }

    #[test]
    fn color_does_not_change_the_alignment() {
        let mut table = Table::default();
        table.row([Cell::from("up").tone(Tone::Good), "a".into()]);
        table.row(["down".into(), "b".into()]);
        assert_eq!(table.lines(true), ["\u{1b}[32mup\u{1b}[0m    a", "down  b"]);
    }
}
