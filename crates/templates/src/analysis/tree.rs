//! The parts of MiniJinja's statements and expressions.

use std::iter::once;

use minijinja::machinery::ast::{CallArg, Expr, Stmt};

/// The expressions that a statement evaluates itself.
pub(super) fn expressions<'a>(statement: &'a Stmt<'a>) -> Vec<&'a Expr<'a>> {
    match statement {
        Stmt::EmitExpr(it) => vec![&it.expr],
        Stmt::ForLoop(it) => once(&it.iter).chain(&it.filter_expr).collect(),
        Stmt::IfCond(it) => vec![&it.expr],
        Stmt::WithBlock(it) => it.assignments.iter().map(|(_, value)| value).collect(),
        Stmt::Set(it) => vec![&it.expr],
        Stmt::SetBlock(it) => it.filter.iter().collect(),
        Stmt::AutoEscape(it) => vec![&it.enabled],
        Stmt::FilterBlock(it) => vec![&it.filter],
        Stmt::Macro(it) => it.defaults.iter().collect(),
        Stmt::CallBlock(it) => it.call.args.iter().map(value_of).chain(&it.macro_decl.defaults).collect(),
        Stmt::Do(it) => it.call.args.iter().map(value_of).collect(),
        _ => Vec::new(),
    }
}

/// The blocks directly within a statement.
pub(super) fn blocks<'a>(statement: &'a Stmt<'a>) -> Vec<&'a [Stmt<'a>]> {
    match statement {
        Stmt::Template(it) => vec![it.children.as_slice()],
        Stmt::ForLoop(it) => vec![it.body.as_slice(), it.else_body.as_slice()],
        Stmt::IfCond(it) => vec![it.true_body.as_slice(), it.false_body.as_slice()],
        Stmt::WithBlock(it) => vec![it.body.as_slice()],
        Stmt::SetBlock(it) => vec![it.body.as_slice()],
        Stmt::AutoEscape(it) => vec![it.body.as_slice()],
        Stmt::FilterBlock(it) => vec![it.body.as_slice()],
        Stmt::Macro(it) => vec![it.body.as_slice()],
        Stmt::CallBlock(it) => vec![it.macro_decl.body.as_slice()],
        _ => Vec::new(),
    }
}

/// The expressions directly within an expression. The condition of an inline `if` comes first.
pub(super) fn operands<'a>(expr: &'a Expr<'a>) -> Vec<&'a Expr<'a>> {
    match expr {
        Expr::Var(_) | Expr::Const(_) => Vec::new(),
        Expr::Slice(it) => once(&it.expr).chain(&it.start).chain(&it.stop).chain(&it.step).collect(),
        Expr::UnaryOp(it) => vec![&it.expr],
        Expr::BinOp(it) => vec![&it.left, &it.right],
        Expr::Compare(it) => once(&it.expr).chain(it.ops.iter().map(|op| &op.expr)).collect(),
        Expr::IfExpr(it) => once(&it.test_expr).chain(once(&it.true_expr)).chain(&it.false_expr).collect(),
        Expr::Filter(it) => it.expr.iter().chain(it.args.iter().map(value_of)).collect(),
        Expr::Test(it) => once(&it.expr).chain(it.args.iter().map(value_of)).collect(),
        Expr::GetAttr(it) => vec![&it.expr],
        Expr::GetItem(it) => vec![&it.expr, &it.subscript_expr],
        Expr::Call(it) => once(&it.expr).chain(it.args.iter().map(value_of)).collect(),
        Expr::List(it) => it.items.iter().collect(),
        Expr::Tuple(it) => it.items.iter().collect(),
        Expr::Map(it) => it.keys.iter().chain(&it.values).collect(),
    }
}

pub(super) fn value_of<'a>(argument: &'a CallArg<'a>) -> &'a Expr<'a> {
    match argument {
        CallArg::Pos(it) | CallArg::Kwarg(_, it) | CallArg::PosSplat(it) | CallArg::KwargSplat(it) => it,
    }
}

/// `None` unless the expression is a constant text.
pub(super) fn text_of(expr: &Expr<'_>) -> Option<String> {
    expr.as_const()?.as_str().map(str::to_owned)
}

/// A text that is equal for the spellings of one value, such as `m.tags.a`, `m.tags.get("a")` and
/// `m.tags["a"] | default("")`.
pub(super) fn identity(expr: &Expr<'_>) -> String {
    match expr {
        Expr::Var(it) => it.id.to_owned(),
        Expr::Const(it) => format!("{:?}", it.value.to_string()),
        Expr::GetAttr(it) => format!("{}[{:?}]", identity(&it.expr), it.name),
        Expr::GetItem(it) => format!("{}[{}]", identity(&it.expr), identity(&it.subscript_expr)),
        Expr::Call(it) => {
            let (first, others) = it.args.split_at(it.args.len().min(1));
            let arguments = first.iter().chain(others.iter().filter(|other| !is_empty(other)));
            let arguments = joined(arguments.map(value_of));
            match &it.expr {
                Expr::GetAttr(method) if method.name == "get" => {
                    format!("{}[{arguments}]", identity(&method.expr))
                }
                function => format!("{}({arguments})", identity(function)),
            }
        }
        Expr::Filter(it) => match &it.expr {
            Some(input) if matches!(it.name, "default" | "d" | "trim") && it.args.iter().all(is_empty) => {
                identity(input)
            }
            _ => format!("{}({})", it.name, joined(operands(expr))),
        },
        _ => format!("{}({})", expr.description(), joined(operands(expr))),
    }
}

fn joined<'a>(parts: impl IntoIterator<Item = &'a Expr<'a>>) -> String {
    let identities: Vec<String> = parts.into_iter().map(identity).collect();
    identities.join(",")
}

/// Whether an argument is a constant such as `""` or `none`, which stands for a missing value.
fn is_empty(argument: &CallArg<'_>) -> bool {
    value_of(argument).as_const().is_some_and(|value| !value.is_true())
}
