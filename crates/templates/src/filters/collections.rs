//! Filters for lists and maps.

use std::collections::{BTreeMap, BTreeSet};

use minijinja::value::{Kwargs, Rest, ValueKind, ValueOrKwargs, from_args};
use minijinja::{Error, ErrorKind, Value};

use super::invalid;

pub(super) fn is_list(value: &Value) -> bool {
    matches!(value.kind(), ValueKind::Seq | ValueKind::Iterable)
}

/// The items of a list.
pub(super) fn items(list: &Value) -> Result<Vec<Value>, Error> {
    if list.is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    }
    list.try_iter()?.checked().collect()
}

/// The keys and values of a map.
pub(super) fn pairs(map: &Value) -> Result<Vec<(Value, Value)>, Error> {
    if map.kind() != ValueKind::Map {
        return Err(invalid(format!("expected a map, found {}", map.kind())));
    }

    let mut pairs = Vec::new();
    for key in items(map)? {
        let value = map.get_item(&key)?;
        pairs.push((key, value));
    }
    Ok(pairs)
}

pub(super) fn combine(arguments: Rest<ValueOrKwargs>) -> Result<Value, Error> {
    let arguments = arguments.into_values();
    let (maps, options): (&[Value], Kwargs) = from_args(&arguments)?;
    let is_recursive = options.get::<Option<bool>>("recursive")?.unwrap_or(false);
    options.assert_all_used()?;

    let mut flat = Vec::new();
    flatten_into(&mut flat, maps.to_vec(), 1)?;
    merge(&flat, is_recursive)
}

fn merge(maps: &[Value], is_recursive: bool) -> Result<Value, Error> {
    let mut merged = BTreeMap::<Value, Value>::new();
    for map in maps {
        for (key, mut value) in pairs(map)? {
            if let Some(old) = merged.remove(&key)
                && is_recursive
                && old.kind() == ValueKind::Map
                && value.kind() == ValueKind::Map
            {
                value = merge(&[old, value], true)?;
            }
            merged.insert(key, value);
        }
    }
    Ok(Value::from_pairs(merged))
}

/// The names under which an item of `dict2items` and `items2dict` has its key and its value.
fn item_names(options: &Kwargs) -> Result<(&str, &str), Error> {
    let key = options.get::<Option<&str>>("key_name")?.unwrap_or("key");
    let value = options.get::<Option<&str>>("value_name")?.unwrap_or("value");
    options.assert_all_used()?;
    Ok((key, value))
}

pub(super) fn dict2items(map: &Value, options: Kwargs) -> Result<Value, Error> {
    let (key_name, value_name) = item_names(&options)?;
    let item = |(key, value)| Value::from_pairs([(key_name, key), (value_name, value)]);
    Ok(pairs(map)?.into_iter().map(item).collect())
}

pub(super) fn items2dict(list: &Value, options: Kwargs) -> Result<Value, Error> {
    let (key_name, value_name) = item_names(&options)?;

    let mut pairs = Vec::new();
    for item in items(list)? {
        let (key, value) = (item.get_attr(key_name)?, item.get_attr(value_name)?);
        if key.is_undefined() || value.is_undefined() {
            return Err(invalid(format!("items2dict: an item lacks '{key_name}' or '{value_name}'")));
        }
        pairs.push((key, value));
    }
    Ok(Value::from_pairs(pairs))
}

pub(super) fn flatten(list: &Value, levels: Option<usize>, options: Kwargs) -> Result<Vec<Value>, Error> {
    let levels = levels.or(options.get("levels")?).unwrap_or(usize::MAX);
    options.assert_all_used()?;

    let mut flat = Vec::new();
    flatten_into(&mut flat, items(list)?, levels)?;
    Ok(flat)
}

fn flatten_into(flat: &mut Vec<Value>, list: Vec<Value>, levels: usize) -> Result<(), Error> {
    for item in list {
        if is_list(&item) && levels > 0 {
            flatten_into(flat, items(&item)?, levels - 1)?;
        } else if !item.is_none() {
            flat.push(item);
        }
    }
    Ok(())
}

pub(super) fn union(first: &Value, second: &Value) -> Result<Vec<Value>, Error> {
    Ok(unique(items(first)?.into_iter().chain(items(second)?)))
}

pub(super) fn intersect(first: &Value, second: &Value) -> Result<Vec<Value>, Error> {
    let second: BTreeSet<_> = items(second)?.into_iter().collect();
    Ok(unique(items(first)?.into_iter().filter(|item| second.contains(item))))
}

pub(super) fn difference(first: &Value, second: &Value) -> Result<Vec<Value>, Error> {
    let second: BTreeSet<_> = items(second)?.into_iter().collect();
    Ok(unique(items(first)?.into_iter().filter(|item| !second.contains(item))))
}

/// The first occurrence of each item. A stable order keeps a file from changing without a reason.
fn unique(items: impl Iterator<Item = Value>) -> Vec<Value> {
    let mut seen = BTreeSet::new();
    items.filter(|item| seen.insert(item.clone())).collect()
}
