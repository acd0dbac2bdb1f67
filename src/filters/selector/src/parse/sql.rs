//! Where the grammar of SQL filters differs from that of selectors.

use super::{Expr, List, Parsed, Parser};
use crate::sql::{Operand, Variable};
use crate::token::{Placed, Token};

/// Parses the tokens of an SQL filter.
pub(crate) fn parse_sql(text: &str, tokens: Vec<Placed>) -> Parsed {
    Parser { is_sql: true, ..Parser::new(text, tokens) }.condition()
}

impl Parser<'_> {
    /// The list after IN, which may have any expressions.
    pub(super) fn sql_in(&mut self, of: Expr) -> Parsed {
        self.expect(&Token::Sign("("), "( and a list of values after IN")?;
        let mut values = vec![self.sum()?];
        while self.takes_sign(",") {
            values.push(self.sum()?);
        }
        self.expect(&Token::Sign(")"), ", or )")?;
        Ok(Expr::InList(List::Values(values), Box::new(of)))
    }

    /// An operand with at most one sign.
    pub(super) fn sql_signed(&mut self) -> Parsed {
        let negative = |expr| Expr::Negative(Box::new(expr));
        if self.takes_sign("-") {
            self.sql_primary().map(negative)
        } else if self.takes_sign("+") {
            // Negating twice keeps a number, and makes any other value unknown.
            self.sql_primary().map(negative).map(negative)
        } else {
            self.sql_primary()
        }
    }

    fn sql_primary(&mut self) -> Parsed {
        if self.takes_word("UTC") {
            self.expect(&Token::Sign("("), "() after UTC")?;
            self.expect(&Token::Sign(")"), ") because UTC has no arguments")?;
            return Ok(Expr::Sql(Operand::Variable(Variable::Now)));
        }
        let Token::Sql(operand) = self.peek() else { return self.primary() };
        let expr = Expr::Sql(operand.clone());
        self.at += 1;
        Ok(expr)
    }
}
