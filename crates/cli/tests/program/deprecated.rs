//! Routes and flags that are deprecated keep working.
