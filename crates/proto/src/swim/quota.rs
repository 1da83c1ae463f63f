//! Rate limits.

use core::time::Duration;

use crate::swim::time::Instant;

/// A rate limit: a number of items or bytes per second.
#[derive(Debug, Clone)]
pub(crate) struct Quota {
    began: Instant,
    left: u32,
    max: u32,
}

impl Quota {
    pub(crate) fn new(max: u32) -> Self {
        Self { began: Instant::ZERO, left: max, max }
    }

    pub(crate) fn take(&mut self, now: Instant) -> bool {
        self.take_many(now, 1)
    }

    /// Takes `n`. If fewer are left in this second, returns false and takes nothing.
    pub(crate) fn take_many(&mut self, now: Instant, n: usize) -> bool {
        if now.since(self.began) >= Duration::from_secs(1) {
            self.began = now;
            self.left = self.max;
        }

        let Ok(n) = u32::try_from(n) else { return false };
        let Some(left) = self.left.checked_sub(n) else { return false };
        self.left = left;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_is_restored_after_a_second() {
        let mut quota = Quota::new(3);
        let at = |ms| Instant::ZERO + Duration::from_millis(ms);
        let taken = |quota: &mut Quota, ms| (0..9).filter(|_| quota.take(at(ms))).count();
        assert_eq!([0, 999, 1000, 1001].map(|ms| taken(&mut quota, ms)), [3, 0, 3, 0]);
    }
}
