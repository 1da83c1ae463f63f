//! The probe for text in a template that loses its indentation.

#[path = "../../crates/templates/src/probes/indentation.rs"]
mod probe;

const MARK_START: char = '\u{fdd0}';
const MARK_END: char = '\u{fdd1}';

/// Input: a template. The probe only adds marks to it, and each has the number of its line.
pub fn indentation(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    // A value from the cluster can put anything into the output.
    probe::unindented_lines(&text);

    let text = text.replace([MARK_START, MARK_END], "");
    let Some(marked) = probe::mark(&text) else { return };
    let unmarked: String = (marked.split_inclusive('\n').zip(1..))
        .map(|(line, number)| line.replace(&format!("{MARK_START}{number}{MARK_END}"), ""))
        .collect();
    assert_eq!(unmarked, text);
}

pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let seeds = [
        ("loop", "servers:\n  {% for it in a %}- {{ it }}\n  {% endfor %}\n"),
        ("decided", "  {%+ if a %}b\r\n\t{# c #}{{ d }}{% endif -%}\n {% e %}f"),
        ("output", "\u{fdd0}2\u{fdd1}- a\n"),
    ];
    seeds.map(|(name, text)| (name.to_owned(), text.into())).into()
}
