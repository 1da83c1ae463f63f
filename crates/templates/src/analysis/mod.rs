//! Reads the syntax tree of a template. The results don't depend on the cluster, and cover branches that no rendering
//! has taken yet.

mod conditions;
mod kinds;
mod review;
mod tree;

use minijinja::Error;
use minijinja::machinery::parse;
use minijinja::syntax::SyntaxConfig;

use crate::doubts::{Finding, Guard};

pub(crate) struct Analysis {
    /// The template to render, whose conditions read text as a flag. It has the same lines as the original.
    pub(crate) text: String,
    /// What is wrong for any data.
    pub(crate) mistakes: Vec<Finding>,
    pub(crate) guards: Vec<Guard>,
}

pub(crate) fn analyse(path: &str, text: &str, syntax: SyntaxConfig) -> Result<Analysis, Error> {
    let tree = parse(text, path, syntax)?;
    let (mistakes, guards) = review::run(&tree);
    Ok(Analysis { text: conditions::rewrite(&tree, text), mistakes, guards })
}
