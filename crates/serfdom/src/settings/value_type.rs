//! The types that a setting can have.

/// The type of a setting, as an operator writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ValueType {
    /// A string.
    Text,
    /// `true` or `false`.
    Boolean,
    /// A whole number.
    Number,
    /// A string such as `1m30s`.
    Duration,
    /// An object of strings. A variable has the form `role=web,rack=7`.
    Tags,
    /// A list of strings.
    List,
    /// A list of strings. Each may have several addresses, separated by commas or spaces.
    Addresses,
    /// A list of the agent's checks.
    Checks,
    /// A list of the agent's services.
    Services,
    /// A list of the agent's templates.
    Templates,
    /// A list of the agent's event handlers.
    Handlers,
    /// A list of the tokens of the agent's clients.
    Tokens,
}
