//! Tags, metadata and values are text, and Jinja takes `"false"` for true. The engine has no hook for that, so each
//! condition gets a filter that reads text as a flag.

use std::collections::BTreeSet;

use minijinja::machinery::ast::{BinOpKind, Expr, IfExpr, Stmt, UnaryOpKind};
use minijinja::value::ValueKind;

use super::tree::{blocks, expressions, identity, operands, value_of};
use crate::filters::FLAG_FILTER;

#[derive(Default)]
struct Insertions<'a> {
    /// The texts to insert into the template, with their offsets in bytes.
    texts: BTreeSet<(u32, String)>,
    /// The [identities](identity) and offsets of the variables and fields that are read as more than a flag.
    plain_uses: BTreeSet<(String, u32)>,
    /// The variables that are read as a whole, so that any of their fields may be printed.
    whole_uses: BTreeSet<&'a str>,
    /// The variables and fields that are set to an `and` or an `or`, in their order.
    joined: Vec<(String, &'a Expr<'a>)>,
}

/// The [identities](identity) of what a branch prints. A condition that guards its own value is a test for presence.
#[derive(Default)]
struct Printed(BTreeSet<String>);

pub(super) fn rewrite<'a>(tree: &'a Stmt<'a>, text: &str) -> String {
    let mut insertions = Insertions::default();
    insertions.statement(tree);

    // In `set ns.any = ns.any or flag`, the value only goes back to where it came from.
    for (name, expr) in &insertions.joined {
        let own_text = expr.span().start_offset..=expr.span().end_offset;
        insertions.plain_uses.retain(|(used, at)| used != name || !own_text.contains(at));
    }

    // A variable that only serves as a flag gets its value like a condition.
    while let Some((name, expr)) = insertions.joined.pop() {
        if insertions.is_only_flag(&name) {
            insertions.flag(expr);
        }
    }

    let mut rewritten = String::new();
    let mut copied = 0;
    for (offset, insertion) in insertions.texts {
        let offset = offset as usize;
        rewritten.push_str(&text[copied..offset]);
        rewritten.push_str(&insertion);
        copied = offset;
    }
    rewritten.push_str(&text[copied..]);
    rewritten
}

impl<'a> Insertions<'a> {
    fn statement(&mut self, statement: &'a Stmt<'a>) {
        if let Stmt::Set(it) = statement
            && is_junction(&it.expr)
        {
            self.joined.push((identity(&it.target), &it.expr));
        }

        match statement {
            Stmt::IfCond(it) => {
                self.condition(
                    &it.expr,
                    &Printed::in_block(&it.true_body),
                    &Printed::in_block(&it.false_body),
                );
            }
            Stmt::ForLoop(it) => {
                self.value(&it.iter);
                if let Some(filter) = &it.filter_expr {
                    self.condition(filter, &Printed::in_block(&it.body), &Printed::default());
                }
            }
            _ => expressions(statement).into_iter().for_each(|expr| self.value(expr)),
        }

        blocks(statement).into_iter().flatten().for_each(|inner| self.statement(inner));
    }

    fn is_only_flag(&self, name: &str) -> bool {
        let is_in_whole =
            name.split_once('[').is_some_and(|(variable, _)| self.whole_uses.contains(variable));
        !is_in_whole && !self.plain_uses.iter().any(|(used, _)| used == name)
    }

    fn add_plain_use(&mut self, expr: &Expr<'_>) {
        self.plain_uses.insert((identity(expr), expr.span().end_offset));
    }

    /// Finds the conditions within an expression. Most uses of `and` and `or` are none here, because they choose a value.
    fn value(&mut self, expr: &'a Expr<'a>) {
        match expr {
            Expr::Var(it) => {
                self.add_plain_use(expr);
                self.whole_uses.insert(it.id);
            }
            Expr::GetAttr(it) if matches!(it.expr, Expr::Var(_)) => {
                self.add_plain_use(expr);
                self.add_plain_use(&it.expr);
            }
            // `a and b or c` is an inline `if` in another spelling.
            Expr::BinOp(or)
                if let (BinOpKind::ScOr, Expr::BinOp(and)) = (or.op, &or.left)
                    && matches!(and.op, BinOpKind::ScAnd) =>
            {
                self.condition(&and.left, &Printed::by(Some(&and.right)), &Printed::by(Some(&or.right)));
                self.value(&and.right);
                self.value(&or.right);
            }
            // Only for `and`, because in `(a or b) | bool`, `b` is usually a fallback for a missing `a`.
            Expr::Filter(it)
                if let ("bool", Some(input @ Expr::BinOp(and))) = (it.name, &it.expr)
                    && matches!(and.op, BinOpKind::ScAnd) =>
            {
                self.flag(input);
            }
            Expr::IfExpr(it) => {
                self.inline_condition(it);
                self.value(&it.true_expr);
                it.false_expr.iter().for_each(|branch| self.value(branch));
            }
            Expr::UnaryOp(it) if matches!(it.op, UnaryOpKind::Not) => self.flag(&it.expr),
            Expr::BinOp(it) if is_equality(it.op) && is_boolean(&it.right) => self.flag(&it.left),
            Expr::BinOp(it) if is_equality(it.op) && is_boolean(&it.left) => self.flag(&it.right),
            Expr::Filter(it) if it.name == "ternary" => {
                let branch = |index: usize| Printed::by(it.args.get(index).map(value_of));
                if let Some(input) = &it.expr {
                    self.condition(input, &branch(0), &branch(1));
                }
                it.args.iter().for_each(|argument| self.value(value_of(argument)));
            }
            _ => operands(expr).into_iter().for_each(|operand| self.value(operand)),
        }
    }

    fn inline_condition(&mut self, choice: &'a IfExpr<'a>) {
        let if_true = Printed::by(Some(&choice.true_expr));
        let if_false = Printed::by(choice.false_expr.as_ref());
        self.condition(&choice.test_expr, &if_true, &if_false);
    }

    /// A condition that guards no branch.
    fn flag(&mut self, expr: &'a Expr<'a>) {
        self.condition(expr, &Printed::default(), &Printed::default());
    }

    fn condition(&mut self, expr: &'a Expr<'a>, if_true: &Printed, if_false: &Printed) {
        match expr {
            Expr::UnaryOp(it) if matches!(it.op, UnaryOpKind::Not) => {
                self.condition(&it.expr, if_false, if_true);
            }
            Expr::BinOp(it) if is_junction(expr) => {
                self.condition(&it.left, if_true, if_false);
                self.condition(&it.right, if_true, if_false);
            }
            Expr::IfExpr(it) => {
                self.inline_condition(it);
                self.condition(&it.true_expr, if_true, if_false);
                it.false_expr.iter().for_each(|branch| self.condition(branch, if_true, if_false));
            }
            _ => {
                self.value(expr);
                if !if_true.0.contains(&identity(expr)) {
                    self.add_filter(expr);
                }
            }
        }
    }

    /// Leaves out the expressions that can't give text. The span of a chain such as `a.b | c` starts at its last link,
    /// but only operators need the start, because they bind less tightly than a filter.
    fn add_filter(&mut self, expr: &'a Expr<'a>) {
        let span = expr.span();
        self.plain_uses.remove(&(identity(expr), span.end_offset));

        match expr {
            // It asks whether there is a match, even if that is `0`.
            Expr::Filter(it) if it.name == "regex_search" => {}
            Expr::BinOp(it) if matches!(it.op, BinOpKind::Concat | BinOpKind::Add | BinOpKind::ScOr) => {
                self.texts.insert((span.start_offset, "(".to_owned()));
                self.texts.insert((span.end_offset, format!(")|{FLAG_FILTER} ")));
            }
            Expr::Var(_)
            | Expr::Const(_)
            | Expr::Slice(_)
            | Expr::Filter(_)
            | Expr::GetAttr(_)
            | Expr::GetItem(_)
            | Expr::Call(_) => {
                self.texts.insert((span.end_offset, format!("|{FLAG_FILTER} ")));
            }
            _ => {}
        }
    }
}

impl Printed {
    fn in_block(block: &[Stmt<'_>]) -> Self {
        let mut printed = Self::default();
        block.iter().for_each(|statement| printed.add_statement(statement));
        printed
    }

    fn by(expr: Option<&Expr<'_>>) -> Self {
        let mut printed = Self::default();
        if let Some(expr) = expr {
            printed.add(expr);
        }
        printed
    }

    fn add_statement(&mut self, statement: &Stmt<'_>) {
        // A variable or a macro may print it later.
        if !matches!(statement, Stmt::IfCond(_) | Stmt::ForLoop(_)) {
            expressions(statement).into_iter().for_each(|expr| self.add(expr));
        }
        blocks(statement).into_iter().flatten().for_each(|inner| self.add_statement(inner));
    }

    /// The parts of an expression are printed too, except for the condition of an inline `if`.
    fn add(&mut self, expr: &Expr<'_>) {
        self.0.insert(identity(expr));

        let conditions = usize::from(matches!(expr, Expr::IfExpr(_)));
        operands(expr).into_iter().skip(conditions).for_each(|operand| self.add(operand));
    }
}

/// Whether it joins two flags. `a or "on"` would always be true that way, so it gives `a` a default instead.
fn is_junction(expr: &Expr<'_>) -> bool {
    let Expr::BinOp(it) = expr else { return false };
    match it.op {
        BinOpKind::ScAnd => true,
        BinOpKind::ScOr => !it.right.as_const().is_some_and(|value| value.is_true()),
        _ => false,
    }
}

fn is_equality(operator: BinOpKind) -> bool {
    matches!(operator, BinOpKind::Eq | BinOpKind::Ne)
}

fn is_boolean(expr: &Expr<'_>) -> bool {
    matches!(expr, Expr::Const(it) if it.value.kind() == ValueKind::Bool)
}
