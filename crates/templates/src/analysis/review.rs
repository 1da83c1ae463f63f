//! Finds the mistakes that are wrong for any data, by following the kind of each value through a template. It also
//! collects the guards, with which a template says that something may be missing.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use minijinja::machinery::ast::{
    BinOp, BinOpKind, Call, CallArg, Compare, CompareOpKind, Expr, Filter, Macro, Stmt, Test,
};

use super::kinds::{Kind, is_text_and_number};
use super::tree::{blocks, expressions, identity, operands, text_of, value_of};
use crate::doubts::{DNS_INFIX, Doubt, Finding, Guard, Subject};

/// The tests that compare two values.
const COMPARISONS: &str = "eq equalto == ne != lt lessthan < le <= gt greaterthan > ge >=";
/// The tests after which a template knows the type of a value.
const TYPE_TESTS: [&str; 7] = ["number", "integer", "float", "string", "sequence", "iterable", "mapping"];

#[derive(Default)]
struct Review {
    variables: BTreeMap<String, Kind>,
    /// The [identities](identity) of the values whose type the template has tested, as in `limit is number`.
    tested: BTreeSet<String>,
    /// The line of the last variable, function or constant.
    line: usize,
    mistakes: Vec<Finding>,
    guards: Vec<Guard>,
}

/// An argument of a function, a filter or a test.
struct Argument<'a> {
    keyword: Option<&'a str>,
    kind: Kind,
    /// Present if it is a constant text.
    text: Option<String>,
}

pub(super) fn run(tree: &Stmt<'_>) -> (Vec<Finding>, Vec<Guard>) {
    let mut review = Review::default();
    review.variables.insert("node".to_owned(), Kind::Member);
    review.statement(tree);

    // The guard of a computed name says nothing about a name that is spelt out.
    let Review { mut mistakes, guards, .. } = review;
    mistakes.retain(|it| !guards.iter().any(|guard| guard.name.is_some() && guard.covers(&it.doubt)));
    (mistakes, guards)
}

impl Review {
    fn statement(&mut self, statement: &Stmt<'_>) {
        match statement {
            Stmt::Set(it) => {
                let kind = self.kind(&it.expr);
                self.assign(&it.target, kind);
            }
            Stmt::SetBlock(it) => {
                self.branch(&it.body);
                self.assign(&it.target, Kind::Unknown);
            }
            Stmt::ForLoop(it) => {
                let list = self.kind(&it.iter);
                let outer = self.variables.clone();
                self.assign(&it.target, if it.recursive { Kind::Unknown } else { list.item() });
                if let Some(filter) = &it.filter_expr {
                    self.kind(filter);
                }
                self.branch(&it.body);
                self.variables = outer;
                self.branch(&it.else_body);
            }
            Stmt::WithBlock(it) => {
                let outer = self.variables.clone();
                for (target, value) in &it.assignments {
                    let kind = self.kind(value);
                    self.assign(target, kind);
                }
                self.branch(&it.body);
                self.variables = outer;
            }
            Stmt::Macro(it) => {
                self.variables.insert(it.name.to_owned(), Kind::Unknown);
                self.macro_body(it);
            }
            Stmt::CallBlock(it) => {
                self.call(&it.call);
                self.macro_body(&it.macro_decl);
            }
            _ => {
                self.kinds(expressions(statement));
                blocks(statement).into_iter().for_each(|block| self.branch(block));
            }
        }
    }

    /// A block that may not run. The variables that it changes may have either kind afterwards.
    fn branch(&mut self, block: &[Stmt<'_>]) {
        let before = self.variables.clone();
        block.iter().for_each(|statement| self.statement(statement));

        for (name, kind) in &mut self.variables {
            if before.get(name) != Some(&*kind) {
                *kind = Kind::Unknown;
            }
        }
    }

    /// A macro runs later, when any variable may have changed.
    fn macro_body(&mut self, definition: &Macro<'_>) {
        let unknown = self.variables.keys().map(|name| (name.clone(), Kind::Unknown)).collect();
        let outer = mem::replace(&mut self.variables, unknown);

        definition.args.iter().for_each(|parameter| self.assign(parameter, Kind::Unknown));
        self.branch(&definition.body);
        self.variables = outer;
    }

    fn assign(&mut self, target: &Expr<'_>, kind: Kind) {
        if let Expr::List(parts) = target {
            parts.items.iter().for_each(|part| self.assign(part, kind.item()));
        } else if let Expr::Var(variable) = target {
            self.variables.insert(variable.id.to_owned(), kind);
        }
    }

    /// Reviews an expression.
    fn kind(&mut self, expr: &Expr<'_>) -> Kind {
        if matches!(expr, Expr::Var(_) | Expr::Const(_)) {
            self.line = usize::from(expr.span().end_line);
        }

        let kind = match expr {
            Expr::Var(it) => self.variables.get(it.id).cloned().unwrap_or_default(),
            Expr::Const(it) => Kind::of_constant(&it.value),
            Expr::GetAttr(it) => {
                let owner = self.kind(&it.expr);
                self.field(&owner, Some(it.name))
            }
            Expr::GetItem(it) => {
                let owner = self.kind(&it.expr);
                self.kind(&it.subscript_expr);
                self.field(&owner, text_of(&it.subscript_expr).as_deref())
            }
            Expr::BinOp(it) => self.operator(it),
            Expr::Compare(it) => self.comparisons(it),
            Expr::Filter(it) => self.filter(it),
            Expr::Test(it) => self.test(it),
            Expr::Call(it) => self.call(it),
            Expr::Slice(_) => self.kinds(operands(expr)).remove(0),
            Expr::IfExpr(_) => common(self.kinds(operands(expr)).split_off(1)),
            Expr::List(_) | Expr::Tuple(_) => Kind::list_of(common(self.kinds(operands(expr)))),
            Expr::Map(_) => {
                self.kinds(operands(expr));
                Kind::Map
            }
            Expr::UnaryOp(it) => {
                self.kind(&it.expr);
                Kind::Unknown
            }
        };

        if !self.tested.is_empty() && self.tested.contains(&identity(expr)) { Kind::Unknown } else { kind }
    }

    fn kinds(&mut self, list: Vec<&Expr<'_>>) -> Vec<Kind> {
        list.into_iter().map(|expr| self.kind(expr)).collect()
    }

    fn arguments<'a>(&mut self, list: &'a [CallArg<'a>]) -> Vec<Argument<'a>> {
        let mut arguments = Vec::new();
        for argument in list {
            let value = value_of(argument);
            let kind = self.kind(value);
            arguments.push(match argument {
                CallArg::Pos(_) => Argument { keyword: None, kind, text: text_of(value) },
                CallArg::Kwarg(keyword, _) => {
                    Argument { keyword: Some(*keyword), kind, text: text_of(value) }
                }
                _ => Argument { keyword: None, kind: Kind::Unknown, text: None },
            });
        }
        arguments
    }

    /// `name` is `None` if it is computed.
    fn field(&mut self, owner: &Kind, name: Option<&str>) -> Kind {
        let Some(name) = name else { return owner.computed_field() };
        owner.field(name).unwrap_or_else(|doubt| {
            self.report(doubt);
            Kind::Field(Some(name.to_owned()))
        })
    }

    /// Follows the `attribute` of a filter, such as `node.tags.rack`. That of `sort` may have several, with commas.
    fn attribute(&mut self, owner: &Kind, paths: Option<&str>) -> Kind {
        let Some(paths) = paths else { return Kind::Field(None) };

        let mut kind = Kind::Unknown;
        for path in paths.split(',') {
            kind = owner.clone();
            for part in path.trim().split('.') {
                let is_index = part.parse::<usize>().is_ok();
                kind = if is_index { kind.item() } else { self.field(&kind, Some(part)) };
            }
        }
        kind
    }

    fn operator(&mut self, operation: &BinOp<'_>) -> Kind {
        let left = self.kind(&operation.left);
        let right = self.kind(&operation.right);

        match operation.op {
            BinOpKind::Eq
            | BinOpKind::Ne
            | BinOpKind::Lt
            | BinOpKind::Lte
            | BinOpKind::Gt
            | BinOpKind::Gte => {
                self.compare(&left, &right);
            }
            // `"rack" in s` asks whether the field exists.
            BinOpKind::In if matches!(right, Kind::Member | Kind::Instance | Kind::Unknown) => {
                self.guards.push(Guard { subject: Subject::Field, name: text_of(&operation.left) });
            }
            BinOpKind::In => self.compare(&left, &right.item()),
            BinOpKind::Concat => return Kind::Text,
            _ => return left.either(right),
        }
        Kind::Unknown
    }

    fn comparisons(&mut self, chain: &Compare<'_>) -> Kind {
        let mut left = self.kind(&chain.expr);
        for link in &chain.ops {
            let right = self.kind(&link.expr);
            match link.op {
                CompareOpKind::In | CompareOpKind::NotIn => self.compare(&left, &right.item()),
                _ => self.compare(&left, &right),
            }
            left = right;
        }
        Kind::Unknown
    }

    fn compare(&mut self, left: &Kind, right: &Kind) {
        if is_text_and_number(left, right) {
            self.report(Doubt::TextAsNumber);
        }
    }

    fn test(&mut self, test: &Test<'_>) -> Kind {
        let input = self.kind(&test.expr);
        let arguments = self.arguments(&test.args);
        self.apply(test.name, &input, &arguments);

        if TYPE_TESTS.contains(&test.name) {
            self.tested.insert(identity(&test.expr));
        }
        Kind::Unknown
    }

    /// Reviews the use of a test or a filter on one value.
    fn apply(&mut self, name: &str, input: &Kind, arguments: &[Argument<'_>]) {
        match (name, arguments) {
            ("defined" | "undefined" | "default" | "d", _) => self.guards.extend(input.guard()),
            ("in", [list]) => self.compare(input, &list.kind.item()),
            (_, [other]) if COMPARISONS.split(' ').any(|test| test == name) => {
                self.compare(input, &other.kind)
            }
            _ => {}
        }
    }

    /// The same for a test or a filter that the first argument names, as in `select("defined")`.
    fn apply_named(&mut self, input: &Kind, arguments: &[Argument<'_>]) {
        if let [Argument { text: Some(name), .. }, others @ ..] = arguments {
            self.apply(name, input, others);
        }
    }

    fn filter(&mut self, filter: &Filter<'_>) -> Kind {
        let input = filter.expr.as_ref().map_or(Kind::Unknown, |input| self.kind(input));
        let arguments = self.arguments(&filter.args);
        self.apply(filter.name, &input, &arguments);
        if let ("default" | "d", Some(Expr::Call(call))) = (filter.name, &filter.expr) {
            self.guards.extend(selection_guards(call));
        }

        let named = |keyword: &str| arguments.iter().find(|it| it.keyword == Some(keyword));
        let takes_attribute = matches!(filter.name, "selectattr" | "rejectattr" | "groupby");
        let attribute = named("attribute").or_else(|| arguments.first().filter(|_| takes_attribute));
        let item = match attribute {
            Some(path) => self.attribute(&input.item(), path.text.as_deref()),
            None => input.item(),
        };
        if named("default").is_some() {
            self.guards.extend(item.guard());
        }

        match (filter.name, arguments.as_slice()) {
            ("map", _) if attribute.is_some() => return Kind::list_of(item),
            ("attr", [name]) => return self.field(&input, name.text.as_deref()),
            ("selectattr" | "rejectattr", [_, others @ ..]) => self.apply_named(&item, others),
            ("select" | "reject" | "map", all) => self.apply_named(&item, all),
            _ => {}
        }
        input.after_filter(filter.name)
    }

    fn call(&mut self, call: &Call<'_>) -> Kind {
        if let Expr::GetAttr(method) = &call.expr {
            let owner = self.kind(&method.expr);
            let arguments = self.arguments(&call.args);
            return self.method(&owner, method.name, &arguments);
        }

        self.kind(&call.expr);
        let arguments = self.arguments(&call.args);
        match &call.expr {
            Expr::Var(function) if !self.variables.contains_key(function.id) => {
                self.function(function.id, &arguments)
            }
            _ => Kind::Unknown,
        }
    }

    fn method(&mut self, owner: &Kind, name: &str, arguments: &[Argument<'_>]) -> Kind {
        let ("get", [key, ..]) = (name, arguments) else { return owner.after_method(name) };

        let value = self.field(owner, key.text.as_deref());
        self.guards.extend(value.guard());
        value
    }

    fn function(&mut self, name: &str, arguments: &[Argument<'_>]) -> Kind {
        let (result, first_parameter) = match (name, arguments) {
            ("members" | "all_members", _) => (Kind::list_of(Kind::Member), "tags"),
            ("services" | "all_services", _) => (Kind::list_of(Kind::Instance), "name"),
            ("kv", _) => (Kind::Text, "key"),
            ("kv_list", _) => (Kind::TextMap, "prefix"),
            ("local" | "nearest", [list]) => return Kind::list_of(list.kind.item()),
            ("rtt", _) => return Kind::Number,
            _ => return Kind::Unknown,
        };

        for argument in arguments {
            let parameter = argument.keyword.unwrap_or(first_parameter);
            if let Some(kind) = argument.kind.as_wrong_argument().filter(|_| parameter != "default") {
                self.report(Doubt::Argument { name: parameter.to_owned(), kind });
            }
        }
        if let ("services" | "all_services", [Argument { keyword: None, text: Some(service), .. }, ..]) =
            (name, arguments)
            && service.contains(DNS_INFIX)
        {
            self.report(Doubt::DnsName(service.clone()));
        }
        result
    }

    fn report(&mut self, doubt: Doubt) {
        let finding = Finding { line: Some(self.line), doubt };
        if !self.mistakes.contains(&finding) {
            self.mistakes.push(finding);
        }
    }
}

fn common(kinds: Vec<Kind>) -> Kind {
    kinds.into_iter().reduce(Kind::either).unwrap_or_default()
}

/// With a `default` after `members(…)` or `services(…)`, its tags and its service need not exist.
fn selection_guards(call: &Call<'_>) -> Vec<Guard> {
    let Expr::Var(function) = &call.expr else { return Vec::new() };
    if !matches!(function.id, "members" | "all_members" | "services" | "all_services") {
        return Vec::new();
    }

    let guard = |argument: &CallArg<'_>| match argument {
        CallArg::Pos(name) => Guard { subject: Subject::Service, name: text_of(name) },
        CallArg::PosSplat(_) => Guard { subject: Subject::Service, name: None },
        CallArg::Kwarg(key, _) => Guard { subject: Subject::Tag, name: Some((*key).to_owned()) },
        CallArg::KwargSplat(_) => Guard { subject: Subject::Tag, name: None },
    };
    call.args.iter().map(guard).collect()
}
