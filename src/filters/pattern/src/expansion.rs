//! The size of a pattern with its repetitions and calls written out.
//!
//! fancy-regex limits only backtracking. A repetition of something that reads no text, such as
//! `(?:(?=a)()){1000}`, never backtracks, and nested ones take for ever.

use fancy_regex::Expr;

/// Whether `pattern` has more than `max` elements when it is written out.
pub(crate) fn exceeds(pattern: &Expr, max: usize) -> bool {
    let mut groups = vec![Some(pattern)];
    collect_groups(pattern, &mut groups);
    Expansion { groups, left: max }.add(pattern, 1).is_none()
}

fn collect_groups<'e>(expr: &'e Expr, groups: &mut Vec<Option<&'e Expr>>) {
    if matches!(expr, Expr::Group(_)) {
        groups.push(Some(expr));
    }
    expr.children_iter().for_each(|child| collect_groups(child, groups));
}

struct Expansion<'e> {
    /// By number. A group is `None` during a call, because each recursion must read some text.
    groups: Vec<Option<&'e Expr>>,
    left: usize,
}

impl Expansion<'_> {
    /// Counts `expr` so many `times`. Returns `None` past the limit.
    fn add(&mut self, expr: &Expr, times: usize) -> Option<()> {
        self.left = self.left.checked_sub(times)?;
        match expr {
            Expr::Repeat { child, lo, .. } => self.add(child, times.checked_mul((*lo).max(1))?),
            Expr::SubroutineCall(number) => {
                if let Some(group) = self.groups.get_mut(*number).and_then(Option::take) {
                    self.add(group, times)?;
                    self.groups[*number] = Some(group);
                }
                Some(())
            }
            _ => expr.children_iter().try_for_each(|child| self.add(child, times)),
        }
    }
}
