//! The mapping of records to the columns of a table.

use std::collections::{BTreeMap, HashMap};

use super::column::Column;
use super::rows::RowFormat;
use crate::json;

/// How many cells a record may have beyond one per byte. Statements spell out the empty ones too.
const SPARE_CELLS: usize = 16 << 10;

/// The values that a record has, by column index; `None` is null. Other columns get their default.
pub(crate) type Row = BTreeMap<usize, Option<String>>;

pub(crate) struct Table {
    format: RowFormat,
    pub(super) columns: Vec<Column>,
    by_name: HashMap<String, usize>,
    /// For `auto ignorecase`; otherwise empty.
    by_lowercase_name: HashMap<String, usize>,
}

impl Table {
    pub(crate) fn new(format: &RowFormat, columns: Vec<Column>) -> Table {
        let names = || columns.iter().enumerate().map(|(at, column)| (column.name.clone(), at));
        let mut by_lowercase_name = HashMap::new();
        if let RowFormat::Json { ignores_case: true } = format {
            by_lowercase_name.extend(names().map(|(name, at)| (name.to_lowercase(), at)));
        }
        Table { format: format.clone(), by_name: names().collect(), by_lowercase_name, columns }
    }

    /// The rows of a record; at least one.
    pub(crate) fn rows(&self, data: &[u8]) -> Result<Vec<Row>, String> {
        let rows = match &self.format {
            RowFormat::Json { .. } => self.of_json(data)?,
            RowFormat::Delimited { delimiter, null } => {
                self.of_lines(data, *delimiter, None, null)?
            }
            RowFormat::Csv { delimiter, quote, null } => {
                self.of_lines(data, *delimiter, Some(*quote), null)?
            }
        };
        if rows.iter().flat_map(Row::values).flatten().any(|text| text.contains('\0')) {
            return Err("PostgreSQL cannot store a NUL character".into());
        }
        if rows.is_empty() { Err("the record is empty".into()) } else { Ok(rows) }
    }

    fn of_json(&self, data: &[u8]) -> Result<Vec<Row>, String> {
        let mut rows = Vec::new();
        for object in json::objects(data) {
            let mut row = Row::new();
            for (name, value) in json::members(object?)? {
                // SQL folds an unquoted name to lower case. An exact match has precedence.
                let folded = || {
                    let at = self.by_name.get(&name.to_ascii_lowercase());
                    let at = at.or_else(|| self.by_lowercase_name.get(&name.to_lowercase()));
                    at.filter(|at| !row.contains_key(*at))
                };
                if let Some(&at) = self.by_name.get(&name).or_else(folded) {
                    row.insert(at, self.columns[at].text(value)?);
                }
            }
            if row.is_empty() {
                let names = Vec::from_iter(self.columns.iter().take(8).map(|it| it.name.as_str()));
                return Err(format!("no field matches a column, such as {}", names.join(", ")));
            }
            rows.push(row);
            if rows.len() * self.columns.len() > data.len() + SPARE_CELLS {
                return Err("the record has too many objects for the number of columns".into());
            }
        }
        Ok(rows)
    }

    /// Reads lines as `COPY` does, except that a backslash is an ordinary character.
    fn of_lines(
        &self,
        data: &[u8],
        delimiter: u8,
        quote: Option<u8>,
        null: &str,
    ) -> Result<Vec<Row>, String> {
        let text = str::from_utf8(data).map_err(|_| "the record is not valid UTF-8")?;
        let (delimiter, quote) = (char::from(delimiter), quote.map(char::from));
        let (mut chars, mut rows) = (text.chars().peekable(), Vec::new());
        while chars.peek().is_some() {
            let (mut row, mut is_last) = (Row::new(), false);
            while !is_last {
                let (mut value, mut is_quoted, mut has_quotes) = (String::new(), false, false);
                is_last = loop {
                    match chars.next() {
                        None if is_quoted => return Err("a quote is not closed".into()),
                        None => break true,
                        Some(char) if Some(char) == quote => {
                            match chars.next_if(|next| is_quoted && *next == char) {
                                Some(doubled) => value.push(doubled),
                                None => (is_quoted, has_quotes) = (!is_quoted, true),
                            }
                        }
                        Some(char) if is_quoted => value.push(char),
                        Some(char) if char == delimiter => break false,
                        Some('\r') if chars.peek() == Some(&'\n') => {}
                        Some('\r') if quote.is_some() => break true,
                        Some('\n') => break true,
                        Some(char) => value.push(char),
                    }
                };
                let column = self.columns.get(row.len()).ok_or_else(|| self.wrong_count("more"))?;
                let value = (has_quotes || value != null).then(|| column.normalize(value));
                row.insert(row.len(), value.transpose()?);
            }
            if row.len() < self.columns.len() {
                return Err(self.wrong_count("fewer"));
            }
            rows.push(row);
        }
        Ok(rows)
    }

    fn wrong_count(&self, how: &str) -> String {
        format!("a line has {how} values than the {} columns", self.columns.len())
    }
}
