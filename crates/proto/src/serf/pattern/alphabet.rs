//! A small alphabet for one expression.
//!
//! A class such as `\pL` compiles to many kilobytes, once for each repetition. But an expression distinguishes only a
//! few groups of characters. One character can stand for its whole group, in the classes and in the text.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

/// Most different classes with characters outside of ASCII. Each has one bit in the key of a group.
const CLASSES_MAX: usize = u64::BITS as usize;
const FIRST_NON_ASCII: char = '\u{80}';

/// Maps each character to the one that stands for its group. ASCII characters and literals stand for themselves.
#[derive(Debug, Clone)]
pub(super) struct Alphabet {
    /// The representative of each range of characters, by the first character of the range.
    ranges: Vec<(char, char)>,
}

impl Alphabet {
    /// Groups the characters. None if the expression has too many classes, or matches single bytes outside of ASCII.
    pub(super) fn of(hir: &Hir) -> Option<Self> {
        let mut sets = Sets::default();
        sets.collect(hir)?;

        let mut representatives = BTreeMap::new();
        let mut ranges = Vec::new();
        for &first in sets.boundaries().iter().filter(|first| **first >= FIRST_NON_ASCII) {
            let representative = if sets.literals.contains(&first) {
                first
            } else {
                *representatives.entry(sets.classes_with(first)).or_insert(first)
            };
            ranges.push((first, representative));
        }
        Some(Self { ranges })
    }

    /// The expression for texts in this alphabet.
    pub(super) fn reduce(&self, hir: &Hir) -> Hir {
        let ascii = ClassUnicodeRange::new('\0', '\x7f');
        let representatives = self.ranges.iter().map(|&(_, c)| ClassUnicodeRange::new(c, c));
        restrict(hir, &ClassUnicode::new(representatives.chain([ascii])))
    }

    /// The text in this alphabet. Bytes that are not UTF-8 stay as they are.
    pub(super) fn encode(&self, text: &[u8]) -> Vec<u8> {
        let mut encoded = Vec::with_capacity(text.len());
        for chunk in text.utf8_chunks() {
            for c in chunk.valid().chars() {
                let end = self.ranges.partition_point(|&(first, _)| first <= c);
                let representative = self.ranges[..end].last().map_or(c, |&(_, it)| it);
                encoded.extend(representative.encode_utf8(&mut [0; 4]).as_bytes());
            }
            encoded.extend(chunk.invalid());
        }
        encoded
    }
}

/// The sets of characters that an expression distinguishes.
#[derive(Default)]
struct Sets<'a> {
    classes: Vec<&'a ClassUnicode>,
    literals: BTreeSet<char>,
}

impl<'a> Sets<'a> {
    /// The parser limits the depth of the recursion.
    fn collect(&mut self, hir: &'a Hir) -> Option<()> {
        match hir.kind() {
            HirKind::Literal(literal) => self.literals.extend(str::from_utf8(&literal.0).ok()?.chars()),
            HirKind::Class(Class::Bytes(class)) if !class.is_ascii() => return None,
            HirKind::Class(Class::Unicode(class)) if !class.is_ascii() && !self.classes.contains(&class) => {
                if self.classes.len() == CLASSES_MAX {
                    return None;
                }
                self.classes.push(class);
            }
            _ => {}
        }
        hir.kind().subs().iter().try_for_each(|sub| self.collect(sub))
    }

    /// The characters at which a set begins, and those that follow its end.
    fn boundaries(&self) -> BTreeSet<char> {
        let classes = self.classes.iter().flat_map(|class| class.iter());
        let classes = classes.map(|range| (range.start(), range.end()));
        let literals = self.literals.iter().map(|&c| (c, c));

        let mut boundaries = BTreeSet::from([FIRST_NON_ASCII]);
        for (first, last) in classes.chain(literals) {
            boundaries.insert(first);
            boundaries.extend((last..=char::MAX).nth(1));
        }
        boundaries
    }

    /// One bit for each class that contains the character.
    fn classes_with(&self, c: char) -> u64 {
        let mut bits = 0;
        for class in &self.classes {
            let ranges = class.ranges();
            let candidate = ranges.get(ranges.partition_point(|range| range.end() < c));
            bits = bits << 1 | u64::from(candidate.is_some_and(|range| range.start() <= c));
        }
        bits
    }
}

/// Copies an expression, with only the characters of `kept` in its classes.
fn restrict(hir: &Hir, kept: &ClassUnicode) -> Hir {
    let all = |subs: &[Hir]| subs.iter().map(|sub| restrict(sub, kept)).collect();
    match hir.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            let mut class = class.clone();
            class.intersect(kept);
            Hir::class(Class::Unicode(class))
        }
        HirKind::Repetition(repetition) => Hir::repetition(repetition.with(restrict(&repetition.sub, kept))),
        HirKind::Capture(capture) => restrict(&capture.sub, kept),
        HirKind::Concat(subs) => Hir::concat(all(subs)),
        HirKind::Alternation(subs) => Hir::alternation(all(subs)),
        _ => hir.clone(),
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use regex_automata::nfa::thompson::NFA;
    use regex_automata::nfa::thompson::pikevm::PikeVM;

    use super::*;

    #[test]
    fn reduced_expression_matches_the_same_texts() {
        let characters = "aZ7 \néÉßſЖж٣語\u{d7ff}\u{e000}😀\u{10ffff}";
        let mut pieces: Vec<Vec<u8>> = characters.chars().map(|c| c.to_string().into()).collect();
        pieces.extend([vec![], vec![0xc3], vec![0xff]]);
        for expression in [
            r"^\pL{2}$",
            r"^\p{Lu}\p{Ll}?$",
            r"^é\pL$|^\PL語",
            r"(?i)^[ж-яs]+$",
            r"^(\p{Han}|\pN).$",
            r"^[^é][\x{d7ff}-\x{e000}]",
            r"^[\x{80}-\x{d7ff}]\x{10ffff}?$",
        ] {
            let hir = regex_syntax::parse(expression).unwrap();
            let alphabet = Alphabet::of(&hir).unwrap();
            let compile =
                |hir: &Hir| PikeVM::new_from_nfa(NFA::compiler().build_from_hir(hir).unwrap()).unwrap();
            let (whole, reduced) = (compile(&hir), compile(&alphabet.reduce(&hir)));

            let (mut whole_cache, mut reduced_cache) = (whole.create_cache(), reduced.create_cache());

            let mut matches = 0;
            for first in &pieces {
                for second in &pieces {
                    let text = [&first[..], second].concat();
                    let is_match = whole.is_match(&mut whole_cache, &text);
                    assert_eq!(
                        reduced.is_match(&mut reduced_cache, &alphabet.encode(&text)),
                        is_match,
                        "{expression}: {text:x?}"
                    );
                    matches += usize::from(is_match);
                }
            }
            assert!(matches > 0, "{expression}");
        }
    }
}
