//! What a template's text alone tells about a value. Whatever is in doubt is [`Kind::Unknown`], which fits any use.

use minijinja::Value;

use crate::doubts::{Doubt, Guard, INSTANCE_FIELDS, MEMBER_FIELDS, Subject};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    #[default]
    Unknown,
    /// A field that may not exist. It has its name, unless that is computed.
    Field(Option<String>),
    Number,
    Text,
    Member,
    Instance,
    /// The tags of an instance.
    TagList,
    /// The tags of a member, metadata, or the values under a prefix.
    TextMap,
    Map,
    List(Box<Self>),
}

impl Kind {
    /// A text that spells no number is rightly unequal to one, as in `limit == "none"`.
    pub(super) fn of_constant(value: &Value) -> Self {
        match value.as_str() {
            Some(text) if text.trim().parse::<f64>().is_ok_and(f64::is_finite) => Self::Text,
            None if value.is_number() => Self::Number,
            _ => Self::Unknown,
        }
    }

    pub(super) fn list_of(item: Self) -> Self {
        Self::List(Box::new(item))
    }

    /// The kind of a value that is one of two.
    pub(super) fn either(self, other: Self) -> Self {
        if self == other { self } else { Self::Unknown }
    }

    /// What a loop over the value gets.
    pub(super) fn item(&self) -> Self {
        match self {
            Self::List(item) => (**item).clone(),
            Self::TagList | Self::TextMap => Self::Text,
            _ => Self::Unknown,
        }
    }

    /// Fails for a field that the value never has.
    pub(super) fn field(&self, name: &str) -> Result<Self, Doubt> {
        let is_among = |fields: &str| fields.split(' ').any(|field| field == name);
        match (self, name) {
            (Self::Member, _) if !is_among(MEMBER_FIELDS) && !name.starts_with("endpoint_") => {
                Err(Doubt::MemberField(name.to_owned()))
            }
            (Self::Instance, _) if !is_among(INSTANCE_FIELDS) => Err(Doubt::InstanceField(name.to_owned())),
            (Self::TagList, _) => Err(Doubt::KeyInTagList(name.to_owned())),
            (Self::Member, "tags") | (Self::Instance, "meta") => Ok(Self::TextMap),
            (Self::Instance, "tags") => Ok(Self::TagList),
            (Self::Instance, "node") => Ok(Self::Member),
            (Self::Instance, "port" | "weight") => Ok(Self::Number),
            (Self::Member | Self::Instance, "available" | "unreachable" | "suspect") => Ok(Self::Unknown),
            (Self::Member | Self::Instance | Self::TextMap, _) => Ok(Self::Text),
            (Self::Unknown | Self::Field(_), _) => Ok(Self::Field(Some(name.to_owned()))),
            _ => Ok(Self::Unknown),
        }
    }

    /// The result of a subscript that is no constant text.
    pub(super) fn computed_field(&self) -> Self {
        match self {
            Self::Member | Self::Instance | Self::Unknown | Self::Field(_) => Self::Field(None),
            _ => self.item(),
        }
    }

    /// What a `default` or an `is defined` on the value allows to be missing.
    pub(super) fn guard(&self) -> Option<Guard> {
        match self {
            Self::Field(name) => Some(Guard { subject: Subject::Field, name: name.clone() }),
            _ => None,
        }
    }

    pub(super) fn after_method(&self, name: &str) -> Self {
        match (self, name) {
            (Self::TextMap, "items") => Self::list_of(Self::list_of(Self::Text)),
            (Self::TextMap, "keys" | "values") | (Self::Text, "split") => Self::list_of(Self::Text),
            (Self::Text, "strip" | "lower" | "upper" | "replace") => Self::Text,
            _ => Self::Unknown,
        }
    }

    pub(super) fn after_filter(&self, name: &str) -> Self {
        match (self, name) {
            (_, "int" | "float" | "length" | "count") => Self::Number,
            (_, "string" | "trim" | "lower" | "upper" | "replace" | "join") => Self::Text,
            (_, "first" | "last" | "min" | "max") => self.item(),
            (_, "list" | "sort" | "unique" | "select" | "reject" | "selectattr" | "rejectattr")
            | (Self::List(_), "reverse") => Self::list_of(self.item()),
            (_, "items" | "dictsort") => self.after_method("items"),
            (_, "split") => Self::list_of(Self::Text),
            (Self::Field(_), _) => Self::Unknown,
            (_, "default" | "d" | "mandatory") => self.clone(),
            _ => Self::Unknown,
        }
    }

    /// The words for a value that can't be an argument of the cluster's functions.
    pub(super) fn as_wrong_argument(&self) -> Option<&'static str> {
        match self {
            Self::List(_) | Self::TagList => Some("a list"),
            Self::Map | Self::TextMap | Self::Member | Self::Instance => Some("an object"),
            _ => None,
        }
    }
}

pub(super) fn is_text_and_number(one: &Kind, other: &Kind) -> bool {
    matches!((one, other), (Kind::Text, Kind::Number) | (Kind::Number, Kind::Text))
}
