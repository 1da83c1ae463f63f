//! [`Outlined`]: a box whose destructor exists only once in a program.

use alloc::boxed::Box;
use core::fmt;
use core::mem::ManuallyDrop;
use core::ops::{Deref, DerefMut};

/// The compiler copies the destructor of a type, and those of all its parts, into each codegen unit that can drop it. For a
/// node, that came to about 400 KB. `ManuallyDrop` hides the content from it, so only [`Outlined::drop`] has that code.
pub(crate) struct Outlined<T>(ManuallyDrop<Option<Box<T>>>);

impl<T> Outlined<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(ManuallyDrop::new(Some(Box::new(value))))
    }
}

impl<T> Drop for Outlined<T> {
    #[inline(never)]
    fn drop(&mut self) {
        *self.0 = None;
    }
}

impl<T> Deref for Outlined<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or_else(|| dropped())
    }
}

impl<T> DerefMut for Outlined<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_deref_mut().unwrap_or_else(|| dropped())
    }
}

impl<T: fmt::Debug> fmt::Debug for Outlined<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(self, f)
    }
}

#[cold]
fn dropped() -> ! {
    unreachable!("only the destructor takes the content")
}

#[cfg(test)]
mod tests {
    use alloc::rc::Rc;

    use super::*;

    #[test]
    fn content_is_dropped_with_the_box() {
        let content = Rc::new(());
        let outlined = Outlined::new(content.clone());
        assert_eq!(Rc::strong_count(&outlined), 2);

        drop(outlined);

        assert_eq!(Rc::strong_count(&content), 1);
    }
}
