//! Recognises the scripts that both semantics evaluate alike: those that copy and filter integers,
//! texts and booleans from JSON. Anything that this grammar lacks counts as a difference.

use std::collections::HashMap;

use super::tokens::Token;

/// The error names the first construct that may differ.
type Checked<T> = Result<T, String>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Integer,
    Text,
    Boolean,
}

#[derive(Clone, Copy)]
struct Column<'a> {
    name: &'a str,
    kind: Token<'a>,
    is_metadata: bool,
    is_virtual: bool,
}

#[derive(Default)]
struct Table<'a> {
    columns: Vec<Column<'a>>,
    options: HashMap<&'a str, &'a str>,
}

struct Parser<'a>(&'a [Token<'a>]);

pub(super) fn check(tokens: &[Token<'_>]) -> Checked<()> {
    let mut tables = HashMap::new();
    for statement in tokens.split(|token| token.is(";")).filter(|it| !it.is_empty()) {
        let mut parser = Parser(statement);
        if parser.take("CREATE TABLE") {
            parser.take("IF NOT EXISTS");
            tables.insert(parser.name()?, parser.table()?);
        } else {
            parser.insert(&tables)?;
        }
        if !parser.0.is_empty() {
            return parser.unexpected();
        }
    }
    Ok(())
}

impl Column<'_> {
    /// Other types differ for some values, such as NaN, or a time in Unix seconds.
    fn kind(&self) -> Checked<Kind> {
        match self.kind {
            kind if kind.is("TINYINT SMALLINT INT INTEGER BIGINT") => Ok(Kind::Integer),
            kind if kind.is("STRING VARCHAR") => Ok(Kind::Text),
            kind if kind.is("BOOLEAN") => Ok(Kind::Boolean),
            kind => Err(format!("the {} column `{}`", kind.text().to_uppercase(), self.name)),
        }
    }
}

impl Table<'_> {
    fn option(&self, key: &str) -> &str {
        self.options.get(key).copied().unwrap_or_default()
    }

    fn check_source(&self) -> Checked<()> {
        let is = |key, value| self.option(key).eq_ignore_ascii_case(value);
        Err(match () {
            () if is("format", "csv") => "empty fields in CSV",
            () if is("format", "raw") => "KPL aggregates in the format 'raw'",
            // Release 0.5 would forget where the table ends, and read on.
            () if is("scan.bounded.mode", "latest-offset") => "a bounded table",
            () => return Ok(()),
        }
        .to_owned())
    }

    /// Whether results in `target` may return to it. Legacy queries could have such loops.
    fn may_read(&self, target: &Table<'_>) -> bool {
        let connector = self.option("connector");
        let key = if connector == "firehose" { "delivery-stream" } else { connector };
        let (own, other) = (self.option(key), target.option(key));
        let stem = own.split(['+', '#']).next().unwrap_or_default().trim_end_matches('/');
        let has_key = target.columns.iter().any(|column| column.is_metadata && !column.is_virtual);
        connector == target.option("connector")
            && if connector == "topic" { has_key || other.starts_with(stem) } else { own == other }
    }
}

impl<'a> Parser<'a> {
    fn unexpected<T>(&self) -> Checked<T> {
        Err(self.0.first().map_or_else(
            || "an incomplete statement".to_owned(),
            |token| format!("the SQL at `{}`", token.text()),
        ))
    }

    /// Skips this sequence of keywords and symbols, if it comes next.
    fn take(&mut self, words: &str) -> bool {
        let mut rest = self.0;
        let is_next =
            words.split(' ').all(|word| rest.split_off_first().is_some_and(|it| it.is(word)));
        if is_next {
            self.0 = rest;
        }
        is_next
    }

    fn expect(&mut self, words: &str) -> Checked<()> {
        if self.take(words) { Ok(()) } else { self.unexpected() }
    }

    /// Skips the next token if `read` accepts it.
    fn next<T>(&mut self, read: impl FnOnce(Token<'a>) -> Option<T>) -> Checked<T> {
        let Some(value) = self.0.first().copied().and_then(read) else { return self.unexpected() };
        self.0 = &self.0[1..];
        Ok(value)
    }

    fn name(&mut self) -> Checked<&'a str> {
        self.next(|it| matches!(it, Token::Word(_) | Token::Quoted(_)).then(|| it.text()))
    }

    fn text(&mut self) -> Checked<&'a str> {
        self.next(|it| matches!(it, Token::Text(_)).then(|| it.text()))
    }

    /// Items with commas between them.
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Checked<T>) -> Checked<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.take(",") {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn table(&mut self) -> Checked<Table<'a>> {
        self.expect("(")?;
        let columns = self.list(Parser::definition)?;
        self.expect(") WITH (")?;
        let options = self.list(|it| Ok((it.text()?, it.expect("=").and_then(|()| it.text())?)))?;
        self.expect(")")?;
        Ok(Table { columns, options: options.into_iter().collect() })
    }

    fn definition(&mut self) -> Checked<Column<'a>> {
        let name = self.name()?;
        // These begin a computed column and a watermark.
        let kind = self.next(|it| (!it.is("AS FOR")).then_some(it))?;
        let mut column = Column { name, kind, is_metadata: false, is_virtual: false };
        let mut depth = 0;
        while let Ok(token) = self.next(|it| (depth > 0 || !it.is(", )")).then_some(it)) {
            depth += i32::from(token.is("( <")) - i32::from(token.is(") >"));
            column.is_metadata |= token.is("METADATA");
            column.is_virtual |= token.is("VIRTUAL");
        }
        Ok(column)
    }

    fn column(&mut self, table: &Table<'a>) -> Checked<Column<'a>> {
        self.next(|token| {
            let is_name = matches!(token, Token::Word(_) | Token::Quoted(_));
            table.columns.iter().find(|column| is_name && column.name == token.text()).copied()
        })
    }

    fn insert(&mut self, tables: &HashMap<&str, Table<'a>>) -> Checked<()> {
        self.expect("INSERT INTO")?;
        let target = self.next(|name| tables.get(name.text()))?;
        let mut written =
            Vec::from_iter(target.columns.iter().filter(|it| !it.is_virtual).copied());
        if self.take("(") {
            written = self.list(|it| it.column(target))?;
            self.expect(")")?;
        }
        self.expect("SELECT")?;
        let from = self.0.iter().position(|token| token.is("FROM")).unwrap_or(self.0.len());
        let source =
            Parser(self.0.get(from + 1..).unwrap_or_default()).next(|it| tables.get(it.text()))?;
        source.check_source()?;
        let selected = match self.take("*") {
            true => source.columns.clone(),
            false => self.list(|it| {
                let column = it.column(source)?;
                if it.take("AS") { it.name().map(|_| column) } else { Ok(column) }
            })?,
        };
        let kinds = selected.iter().map(Column::kind).collect::<Checked<Vec<_>>>()?;
        for (from, to) in kinds.into_iter().zip(written) {
            if from != to.kind()? && (from, to.kind()?) != (Kind::Integer, Kind::Text) {
                return Err(format!("the conversion to column `{}`", to.name));
            }
        }
        self.expect("FROM")?;
        self.name()?;
        if self.take("WHERE") {
            self.condition(source)?;
        }
        if source.may_read(target) { Err("a possible feedback loop".to_owned()) } else { Ok(()) }
    }

    /// Precedence does not matter, because only predicates are combined.
    fn condition(&mut self, table: &Table<'a>) -> Checked<()> {
        loop {
            while self.take("NOT") || self.take("(") {}
            let left = self.operand(table)?;
            let is_same = match self.next(|it| it.is("= <> != < <= > >=").then_some(())) {
                Ok(()) => left == self.operand(table)?,
                Err(_) if self.take("IS NULL") || self.take("IS NOT NULL") => true,
                Err(_) if left == Kind::Boolean => true,
                Err(unexpected) => return Err(unexpected),
            };
            if !is_same {
                return Err("a comparison of different types".to_owned());
            }
            while self.take(")") {}
            if !self.take("AND") && !self.take("OR") {
                return Ok(());
            }
        }
    }

    fn operand(&mut self, table: &Table<'a>) -> Checked<Kind> {
        let is_negative = self.take("-");
        let literal = self.next(|token| match token {
            Token::Number(number) => number.parse::<i64>().ok().map(|_| Kind::Integer),
            Token::Text(_) if !is_negative => Some(Kind::Text),
            _ => token.is("TRUE FALSE").then_some(Kind::Boolean),
        });
        if is_negative { literal } else { literal.or_else(|_| self.column(table)?.kind()) }
    }
}
