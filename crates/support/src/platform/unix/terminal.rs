//! Hides what the user types.

use std::io;

use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, Termios, tcgetattr, tcsetattr};

/// Keeps the terminal of standard input from showing its input, until this is dropped.
pub struct HiddenInput {
    former: Termios,
}

impl HiddenInput {
    /// Ctrl-C ends a line with this byte, because its signal would leave the terminal without its echo.
    pub const INTERRUPT: u8 = 3;

    pub fn begin() -> io::Result<Self> {
        let former = tcgetattr(io::stdin())?;
        let mut hidden = former.clone();
        hidden.local_flags.remove(LocalFlags::ECHO | LocalFlags::ISIG);
        hidden.control_chars[SpecialCharacterIndices::VEOL as usize] = Self::INTERRUPT;
        tcsetattr(io::stdin(), SetArg::TCSANOW, &hidden)?;
        Ok(Self { former })
    }
}

impl Drop for HiddenInput {
    /// Also discards the unread input, which the shell would show and run.
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), SetArg::TCSAFLUSH, &self.former);
    }
}
