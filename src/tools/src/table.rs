//! Columns as Kafka's tools set them: padded to a width, one space between them.

/// Width of a column that is at least `least` wide.
pub fn width<'a>(least: usize, values: impl Iterator<Item = &'a str>) -> usize {
    values.map(str::len).max().unwrap_or(0).max(least)
}

/// A table as `ToolsUtils.prettyPrintTable` prints it: every value padded to the width of its column, a tab behind each.
pub fn tabbed(headers: &[&str], rows: &[Vec<String>]) -> String {
    let length = |value: &str| value.chars().count();
    let widths: Vec<usize> = headers
        .iter()
        .enumerate()
        .map(|(column, header)| {
            let values = rows.iter().filter_map(|row| row.get(column));
            values.map(|v| length(v)).fold(length(header), usize::max)
        })
        .collect();
    let mut table = tabbed_line(headers.iter().copied(), &widths);
    for row in rows {
        table.push_str(&tabbed_line(row.iter().map(String::as_str), &widths));
    }
    table
}

fn tabbed_line<'a>(values: impl Iterator<Item = &'a str>, widths: &[usize]) -> String {
    let mut line: String = values
        .zip(widths)
        .map(|(value, width)| format!("{value:<width$}\t"))
        .collect();
    line.push('\n');
    line
}

/// One line: every value padded to its width, a space behind each but the last.
pub fn line(values: &[&str], widths: &[usize]) -> String {
    let mut line = String::new();
    for (index, value) in values.iter().enumerate() {
        if index > 0 {
            line.push(' ');
        }
        match widths.get(index) {
            Some(width) => line.push_str(&format!("{value:<width$}")),
            None => line.push_str(value),
        }
    }
    line
}

/// Lines without a final line break. Each column is as wide as its longest value, and at least as
/// wide as its number. The last one is not padded. A column without a header is left out.
pub fn fitted(columns: &[(&str, usize)], rows: &[Vec<String>]) -> String {
    let shown: Vec<_> = columns
        .iter()
        .enumerate()
        .filter(|(_, (header, _))| !header.is_empty())
        .collect();
    let widths = shown.iter().map(|(at, (_, least))| {
        width(
            *least,
            rows.iter()
                .filter_map(|row| row.get(*at))
                .map(String::as_str),
        )
    });
    let widths: Vec<_> = widths.take(shown.len().saturating_sub(1)).collect();
    let header = shown
        .iter()
        .map(|(_, (header, _))| *header)
        .collect::<Vec<_>>();
    let rows = rows.iter().map(|row| {
        shown
            .iter()
            .filter_map(|(at, _)| row.get(*at))
            .map(String::as_str)
            .collect()
    });
    let lines = [header]
        .into_iter()
        .chain(rows)
        .map(|values| line(&values, &widths));
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_of_a_tabbed_table_are_as_wide_as_their_widest_value() {
        let rows = [vec!["a".to_owned(), "12345".to_owned()]];
        let table = tabbed(&["Name", "Id"], &rows);
        assert_eq!(table, "Name\tId   \t\na   \t12345\t\n");
        assert_eq!(tabbed(&["Name"], &[]), "Name\t\n");
    }
}
