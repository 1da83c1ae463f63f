//! Tables with aligned columns.

use serfdom_client::remote::health::HealthStatus;
use unicode_width::UnicodeWidthStr;

use crate::output::{Output, escape_control, one_line, trimmed};

/// The values are the parameters of the escape sequences that select the styles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    Plain = 0,
    Bold = 1,
    Dim = 2,
    Red = 31,
    Green = 32,
    Yellow = 33,
}

impl Style {
    /// The colour of a status in all tables. `None` is a status of a later version.
    pub(crate) fn of(status: Option<HealthStatus>) -> Self {
        match status {
            Some(HealthStatus::Passing) => Self::Green,
            Some(HealthStatus::Failed | HealthStatus::Failing) => Self::Red,
            Some(HealthStatus::Left) => Self::Dim,
            _ => Self::Yellow,
        }
    }

    /// Adds the escape sequences for this style if `colours` is true.
    pub(crate) fn apply(self, text: &str, colours: bool) -> String {
        let is_plain = !colours || text.is_empty() || self == Self::Plain;
        if is_plain { text.to_owned() } else { format!("\x1b[{}m{text}\x1b[0m", self as u8) }
    }
}

pub(crate) struct Cell(pub(crate) Vec<u8>, pub(crate) Style);

impl<T: AsRef<[u8]>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self(text.as_ref().to_vec(), Style::Plain)
    }
}

/// Formats a table for standard output. Only a terminal shows the heading, which may be empty.
pub(crate) fn table(heading: &[&str], rows: &[Vec<Cell>], out: &Output) -> Vec<u8> {
    if out.is_terminal { for_people(heading, rows, out.colours) } else { for_programs(rows) }
}

/// With heading and colours. Control characters are escaped, and lines have no trailing spaces.
pub(crate) fn for_people(heading: &[&str], rows: &[Vec<Cell>], colours: bool) -> Vec<u8> {
    let heading: Vec<_> = heading.iter().map(|&name| Cell(name.into(), Style::Bold)).collect();
    let rows = [&heading].into_iter().filter(|row| !row.is_empty()).chain(rows);
    let field = |Cell(text, style): &Cell| {
        let text = escape_control(text);
        (style.apply(&text, colours).into_bytes(), text.width())
    };
    let lines = aligned(rows.map(|row| row.iter().map(field).collect()).collect());
    lines.iter().map(|line| line.trim_ascii_end()).collect::<Vec<_>>().join(&b'\n')
}

/// As printed by HashiCorp's Serf. A `|` inside a cell also starts a new column. An invalid byte has the width 1.
fn for_programs(rows: &[Vec<Cell>]) -> Vec<u8> {
    let field = |text: &[u8]| {
        let widths = text.utf8_chunks().map(|chunk| chunk.valid().chars().count() + chunk.invalid().len());
        (text.to_vec(), widths.sum())
    };
    let fields = |cell: &Cell| -> Vec<_> {
        one_line(&cell.0).split(|&it| it == b'|').map(trimmed).map(field).collect()
    };
    aligned(rows.iter().map(|row| row.iter().flat_map(fields).collect()).collect()).join(&b'\n')
}

/// Pads fields, given with their widths, to columns two spaces apart. The last field of a row is not padded.
fn aligned(rows: Vec<Vec<(Vec<u8>, usize)>>) -> Vec<Vec<u8>> {
    let mut widths = vec![0; rows.iter().map(Vec::len).max().unwrap_or(0)];
    for (column, (_, width)) in rows.iter().flat_map(|row| row.iter().enumerate()) {
        widths[column] = widths[column].max(*width);
    }
    let line = |row: Vec<(Vec<u8>, usize)>| {
        let (mut line, mut padding) = (Vec::new(), 0);
        for ((text, width), widest) in row.into_iter().zip(&widths) {
            line.extend(std::iter::repeat_n(b' ', padding).chain(text));
            padding = widest - width + 2;
        }
        line
    };
    rows.into_iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cells(rows: &[&[&str]]) -> Vec<Vec<Cell>> {
        rows.iter().map(|row| row.iter().map(|&text| text.into()).collect()).collect()
    }

    fn for_programs(rows: &[&[&str]]) -> String {
        String::from_utf8(super::for_programs(&cells(rows))).expect("text")
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_field() {
        assert_eq!(for_programs(&[&["a", "bb", "c"], &["aaa", "b", "ccc"]]), "a    bb  c\naaa  b   ccc");
        assert_eq!(for_programs(&[&["\u{e9}\u{e9}", "x"], &["abc", "y"]]), "\u{e9}\u{e9}   x\nabc  y");
        assert_eq!(for_programs(&[&[" a ", " b ", ""]]), "a  b  ", "blanks of an empty last field stay");
        assert_eq!(for_programs(&[&["a", "b"], &["aa", "b=1|2"], &["c"]]), "a   b\naa  b=1  2\nc");
        assert_eq!(for_programs(&[]), "");
        let rows = vec![vec![Cell::from(&b"\xff"[..]), "x".into()], vec!["ab".into(), "y".into()]];
        assert_eq!(super::for_programs(&rows), b"\xff   x\nab  y");
    }

    #[test]
    fn columns_for_people_are_aligned_by_display_width() {
        let rows = cells(&[
            &["\u{6771}\u{4eac}", "alive", "a=b|c"],
            &["e\u{301}\x1b", "failed", ""],
            &["", "left", "c=d"],
        ]);
        assert_eq!(
            String::from_utf8(for_people(&["NAME", "STATUS", "TAGS"], &rows, false)).expect("text"),
            "NAME   STATUS  TAGS\n\u{6771}\u{4eac}   alive   a=b|c\ne\u{301}\\x1b  failed\n       left    c=d"
        );
    }

    #[test]
    fn colours_do_not_change_alignment() {
        let rows = vec![
            vec![Cell("x".into(), Style::Green), Cell("".into(), Style::Dim)],
            vec!["long".into(), Cell("y".into(), Style::Dim)],
        ];
        assert_eq!(
            String::from_utf8(for_people(&["A", "B"], &rows, true)).expect("text"),
            "\x1b[1mA\x1b[0m     \x1b[1mB\x1b[0m\n\x1b[32mx\x1b[0m\nlong  \x1b[2my\x1b[0m"
        );
    }
}
