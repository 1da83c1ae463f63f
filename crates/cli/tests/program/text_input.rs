//! Files and variables as people save or type them.
