//! Commands that warn of members that they missed.
