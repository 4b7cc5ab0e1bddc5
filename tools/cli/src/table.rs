//! Text tables with aligned columns and no borders, so that tools such as `awk` can parse them.

use comfy_table::{CellAlignment, presets};
use server_core::security::terminal::escape_line;

/// A table that grows row by row.
pub struct Table(comfy_table::Table);

impl Table {
    /// Creates a table with the given column titles.
    pub fn new<const N: usize>(headers: [&str; N]) -> Self {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING);
        table.force_no_tty();
        table.set_header(headers);
        Self(table)
    }

    /// Right-aligns the given columns, which hold numbers.
    #[must_use]
    pub fn right_align<const N: usize>(mut self, columns: [usize; N]) -> Self {
        for column in columns {
            if let Some(column) = self.0.column_mut(column) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        self
    }

    /// Adds a row. Control characters are escaped, so that a cell cannot start a new row or inject
    /// terminal escapes.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.0.add_row(cells.map(|cell| escape_line(&cell).into_owned()));
    }

    /// Renders the table without trailing whitespace.
    pub fn render(&self) -> String {
        // Each cell is padded with one space, which the first column does not need.
        let lines = self.0.lines().map(|line| line.strip_prefix(' ').unwrap_or(&line).to_owned());
        lines.map(|line| line.trim_end().to_owned()).collect::<Vec<_>>().join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_right_aligned() {
        let mut table = Table::new(["TOPIC", "PARTITIONS"]).right_align([1]);
        table.row(["commits".to_owned(), "6".to_owned()]);
        assert_eq!(table.render(), "TOPIC    PARTITIONS\ncommits           6");
    }
}
