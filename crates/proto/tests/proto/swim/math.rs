//! Compares formulas with tables that HashiCorp's memberlist computed (see `testdata/README.md`).

use std::time::Duration;

use serde_json::Value;
use serfdom_proto::swim::suspicion::{shortest, timeout};
use serfdom_proto::swim::{push_pull_scale, retransmit_limit};

use crate::support::read_entries;

fn rows(name: &str) -> Vec<Vec<i64>> {
    let all = read_entries("math.json");
    let table = all.iter().find(|t| t["name"] == name).unwrap();
    let row = |row: &Value| row.as_array().unwrap().iter().map(|v| v.as_i64().unwrap()).collect();
    table["rows"].as_array().unwrap().iter().map(row).collect()
}

fn nanos(n: i64) -> Duration {
    Duration::from_nanos(n as u64)
}

#[test]
fn retransmit_limit_matches_memberlist() {
    let rows = rows("retransmit_limit");
    assert!(rows.len() > 100);
    for row in rows {
        assert_eq!(i64::from(retransmit_limit(row[0] as u32, row[1] as usize)), row[2], "{row:?}");
    }
    for (n, limit) in [(0, 0), (1, 3), (99, 6)] {
        assert_eq!(retransmit_limit(3, n), limit);
    }
}

#[test]
fn push_pull_scale_matches_memberlist() {
    let rows = rows("push_pull_scale");
    assert!(rows.len() > 50);
    for row in rows {
        assert_eq!(nanos(row[0]) * push_pull_scale(row[1] as usize), nanos(row[2]), "{row:?}");
    }
    for (n, scale) in [(0, 1), (32, 1), (33, 2), (64, 2), (65, 3), (128, 3)] {
        assert_eq!(push_pull_scale(n), scale);
    }
}

#[test]
fn suspicion_timeout_matches_memberlist() {
    let rows = rows("suspicion_timeout");
    assert!(rows.len() > 100);
    for row in rows {
        assert_eq!(shortest(row[0] as u32, row[1] as usize, nanos(row[2])), nanos(row[3]), "{row:?}");
    }
}

#[test]
fn remaining_suspicion_time_matches_memberlist() {
    let rows = rows("remaining_suspicion_time");
    assert!(rows.len() > 50);
    for row in rows {
        let left =
            timeout(row[0] as u32, row[1] as u32, nanos(row[3]), nanos(row[4])).as_nanos() as i64 - row[2];
        assert_eq!(left, row[5], "{row:?}");
    }
}
