//! The flags that the rows of the table of settings describe.
//!
//! Commands are constants, so this code has no iterators and no `Vec`.

use serfdom::settings_table as table;
use serfdom::settings_table::{GROUPS, Row, ValueType};

use crate::flags::Flag;

/// The room in a [`FlagTable`]. A table with more flags does not compile.
const FLAGS_MAX: usize = 64;

/// The flags of `serf agent`.
pub(super) struct FlagTable {
    flags: [Flag; FLAGS_MAX],
    count: usize,
}

impl FlagTable {
    /// The given flags, and then the flags of all other settings.
    pub(super) const fn starting_with(mut first: &[Flag]) -> Self {
        let mut table = Self { flags: [Flag::switch(""); FLAGS_MAX], count: 0 };
        while let [flag, others @ ..] = first {
            table.push(*flag);
            first = others;
        }

        let mut groups = GROUPS;
        while let [group, others @ ..] = groups {
            table.add_missing(group.rows);
            groups = others;
        }
        table
    }

    pub(super) const fn as_slice(&self) -> &[Flag] {
        self.flags.split_at(self.count).0
    }

    const fn add_missing(&mut self, mut rows: &[Row]) {
        while let [row, others @ ..] = rows {
            if let Some(flag) = flag_of(row)
                && !self.has_flag_for(row.key)
            {
                self.push(flag);
            }
            rows = others;
        }
    }

    const fn has_flag_for(&self, key: &str) -> bool {
        let mut flags = self.as_slice();
        while let [flag, others @ ..] = flags {
            if matches!(flag.key, Some(set) if set.eq_ignore_ascii_case(key)) {
                return true;
            }
            flags = others;
        }
        false
    }

    const fn push(&mut self, flag: Flag) {
        self.flags[self.count] = flag;
        self.count += 1;
    }
}

/// The flag that sets a key.
pub(super) const fn sets(key: &str) -> Flag {
    let row = table::find(key).expect("the key is in the table");
    flag_of(row).expect("the row has a flag")
}

const fn flag_of(row: &Row) -> Option<Flag> {
    let Some(table::Flag { name, placeholder, help, .. }) = row.flag else { return None };
    let flag = match row.value_type {
        ValueType::Boolean => Flag::switch(name),
        ValueType::Number => Flag::integer(name),
        ValueType::Text | ValueType::Duration => Flag::text(name, placeholder),
        _ => Flag::list(name, placeholder),
    };

    let default = match row.flag_default {
        Some(default) => default,
        None => flag.default,
    };
    Some(Flag { value: placeholder, default, key: Some(row.key), help, ..flag })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_of_settings_that_are_not_listed_follow_the_listed_ones() {
        let flags = FlagTable::starting_with(&[sets("role"), Flag::switch("own")]);
        let names: Vec<_> = flags.as_slice().iter().map(|flag| flag.name).collect();

        let of_rows = table::rows().filter_map(|row| Some(row.flag?.name));
        let others: Vec<_> = of_rows.filter(|name| *name != "role").collect();
        assert_eq!(names[..2], ["role", "own"]);
        assert_eq!(names[2..], others);
    }
}
