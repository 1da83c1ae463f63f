//! Query filters: conditions that are sent with a query, and that each node evaluates for itself.

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::serf::context::Context;
use crate::serf::members::table::{Record, Table};
use crate::serf::pattern::{COMPILED_MAX, Pattern, PatternError};
use crate::serf::query::Query;
use crate::swim::{Instant, Name, Quota, Severity, Topic};
use crate::wire::serf::Filter;
use crate::wire::{List, tags};

/// Most filters evaluated for one query. Real queries have far fewer, but a datagram could hold thousands.
const FILTERS_MAX: usize = 64;
/// Compiled size in bytes of ordinary regular expressions. The slowest one costs a millisecond.
const SMALL: usize = 16 << 10;
/// Largest compiled size in bytes of a regular expression: enough for repetitions of up to about a thousand.
/// The slowest one costs tens of milliseconds, so fewer of them are evaluated.
const LARGE: usize = COMPILED_MAX;

/// Most tag expressions that one [`FilterEvaluator`] evaluates per second. This node ignores queries beyond
/// the limit. Matching is not charged: with a long tag, a flood can still fill a core.
const PATTERN_QUOTA: u32 = 256;
/// Like [`PATTERN_QUOTA`], for large expressions. One query may use all of it.
const LARGE_PATTERN_QUOTA: u32 = 16;
/// Like [`PATTERN_QUOTA`], for parsing and case folding, in code points: about 50 ms, or 256 expressions of
/// 130 bytes. One query may use all of it.
const PATTERN_COST_QUOTA: u32 = 5_000_000;

impl Query {
    /// Checks that nodes of this library can evaluate the filters. They do not answer a query that fails this
    /// check. Such a query can still be sent, because HashiCorp's Serf accepts a few more expressions.
    ///
    /// # Errors
    ///
    /// Fails if the query has more than 64 filters, if an expression is invalid, or if the expressions are
    /// too complex, alone or together.
    pub fn check_filters(&self) -> Result<(), PatternError> {
        let count = self.tags.len() + usize::from(!self.nodes.is_empty());
        if count > FILTERS_MAX {
            return Err(PatternError::new(format!("{count} filters exceed the limit of {FILTERS_MAX}")));
        }

        let mut large_patterns = 0;
        let mut cost = 0;
        let mut charge = |amount: usize| {
            cost += amount;
            cost <= PATTERN_COST_QUOTA as usize
        };
        for (tag, expr) in &self.tags {
            let with_tag = |error: PatternError| error.of_tag(tag);
            let mut compile = |size| Pattern::of_peer(size, expr.as_bytes(), &mut charge).map_err(with_tag);
            if compile(SMALL)?.is_some() {
                continue;
            }

            large_patterns += 1;
            if large_patterns > LARGE_PATTERN_QUOTA || compile(LARGE)?.is_none() {
                return Err(with_tag(PatternError::too_complex()));
            }
        }
        Ok(())
    }
}

/// Encodes the filters of a query: one for all node names, if there are any, then one for each tag.
pub(super) fn encode(query: &Query) -> Vec<Cow<'static, [u8]>> {
    let mut filters = Vec::new();
    let mut add = |filter: Filter<'_>| {
        let mut bytes = Vec::new();
        filter.write(&mut bytes);
        filters.push(Cow::Owned(bytes));
    };

    let names: Vec<&[u8]> = query.nodes.iter().map(Name::as_bytes).collect();
    if !names.is_empty() {
        add(Filter::Nodes(List::of(&names)));
    }
    for (tag, expr) in &query.tags {
        add(Filter::Tag { tag: tag.as_bytes(), expr: expr.as_bytes() });
    }
    filters
}

/// The present members that match the filters. `None` if a regex does not compile here: it may on other
/// nodes.
pub(super) fn expected_responders(table: &Table, query: &Query) -> Option<BTreeSet<Name>> {
    let nodes: BTreeSet<Name> = query.nodes.iter().cloned().collect();
    let mut patterns = Vec::new();
    for (tag, expr) in &query.tags {
        let Ok(Some(pattern)) = Pattern::of_peer(LARGE, expr.as_bytes(), &mut |_| true) else { return None };
        patterns.push((tag, pattern));
    }

    let is_recipient = |record: &&Record| {
        let value = |tag: &str| tags::find(&record.identity().meta, tag.as_bytes()).unwrap_or_default();
        record.status().is_present()
            && (nodes.is_empty() || nodes.contains(record.name()))
            && patterns.iter().all(|(tag, pattern)| pattern.matches(value(tag)))
    };
    Some(table.iter().filter(is_recipient).map(|record| record.name().clone()).collect())
}

/// Evaluates the filters of received queries, within quotas for the compilation of their expressions.
#[derive(Debug)]
pub(super) struct FilterEvaluator {
    patterns: Quota,
    large_patterns: Quota,
    cost: Quota,
}

impl FilterEvaluator {
    pub(super) fn new() -> Self {
        Self {
            patterns: Quota::new(PATTERN_QUOTA),
            large_patterns: Quota::new(LARGE_PATTERN_QUOTA),
            cost: Quota::new(PATTERN_COST_QUOTA),
        }
    }

    /// Returns whether a query with these filters is for this node. An invalid filter matches no node.
    pub(super) fn evaluate(&mut self, cx: &mut Context, filters: List<'_, Cow<'_, [u8]>>) -> bool {
        if filters.len() > FILTERS_MAX {
            reject(cx, format_args!("{} filters exceed the limit of {FILTERS_MAX}", filters.len()));
            return false;
        }

        filters.iter().all(|filter| match Filter::read(&filter) {
            Ok(Filter::Nodes(nodes)) => nodes.iter().any(|name| cx.is_me(name)),
            Ok(Filter::Tag { tag, expr }) => self.evaluate_tag(cx, tag, expr),
            Err(err) => {
                reject(cx, format_args!("invalid filter: {err}"));
                false
            }
        })
    }

    fn evaluate_tag(&mut self, cx: &mut Context, tag: &[u8], expr: &[u8]) -> bool {
        match self.compile(cx.now(), expr) {
            Ok(Some(pattern)) => {
                let tags = cx.config().announced_tags(&cx.config().tags);
                let value = str::from_utf8(tag).ok().and_then(|tag| tags.get(tag));
                pattern.matches(value.map_or(&[], |value| value.as_bytes()))
            }
            Ok(None) => {
                reject(cx, format_args!("filter regexes are too large or too many"));
                false
            }
            Err(err) => {
                let expr = String::from_utf8_lossy(expr);
                reject(cx, format_args!("failed to compile filter regex ({expr}): {err}"));
                false
            }
        }
    }

    /// Compiles an expression as a small one, or else as a large one. None if the quotas allow neither.
    fn compile(&mut self, now: Instant, expr: &[u8]) -> Result<Option<Pattern>, PatternError> {
        let mut charge = |amount| self.cost.take_many(now, amount);
        if self.patterns.take(now)
            && let Some(pattern) = Pattern::of_peer(SMALL, expr, &mut charge)?
        {
            return Ok(Some(pattern));
        }

        if self.large_patterns.take(now) { Pattern::of_peer(LARGE, expr, &mut charge) } else { Ok(None) }
    }
}

fn reject(cx: &mut Context, reason: fmt::Arguments<'_>) {
    cx.stats.bad_filters += 1;
    cx.notice(Severity::Warn, Topic::Serf, format_args!("{reason}; query not answered"));
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::serf::tests::context;

    #[test]
    fn expressions_beyond_both_quotas_match_again_in_the_next_second() {
        let cx = &mut context();
        let mut evaluator = FilterEvaluator::new();
        let filters = encode(&Query::new("load").to_nodes(["me"]).to_tag("role", ""));

        for _ in 0..PATTERN_QUOTA + LARGE_PATTERN_QUOTA {
            assert!(evaluator.evaluate(cx, List::of(&filters)));
        }
        assert!(!evaluator.evaluate(cx, List::of(&filters)));
        assert_eq!(cx.stats.bad_filters, 1);

        cx.set_now(cx.now() + Duration::from_secs(1));
        assert!(evaluator.evaluate(cx, List::of(&filters)));
    }
}
