//! `Serialize` for the types that cannot derive it.

use serde::{Serialize, Serializer};

use crate::serf::MemberEventKind;
use crate::swim::{Address, Name};

macro_rules! serialize_as_text {
    ($($type:ty),*) => {$(
        /// Serialized as `Display` shows it.
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
    )*};
}

serialize_as_text!(Name, Address, MemberEventKind);
