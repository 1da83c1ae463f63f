//! Files with secrets that other users can read.

use std::path::Path;

use crate::platform::files::is_public;

/// Returns a warning if all users of this machine can read the file. Meant for files with secrets.
pub fn exposure_warning(path: &Path) -> Option<String> {
    if !is_public(path) {
        return None;
    }

    let remedy = "let only the agent's user or group read it (`chmod o=`)";
    Some(format!("all users of this machine can read {}; {remedy}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use serfdom_testing::Directory;

    use super::*;

    #[test]
    fn file_is_exposed_only_if_its_directories_allow_it() {
        let directory = Directory::new();
        let path = directory.write("inner/file", "x");
        let inner = path.parent().expect("it has one");
        let set = |path: &Path, mode| {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("it is ours");
        };
        for (of_directory, of_file, want) in
            [(0o755, 0o644, true), (0o711, 0o604, true), (0o755, 0o640, false), (0o750, 0o644, false)]
        {
            set(&path, of_file);
            set(inner, of_directory);
            assert_eq!(exposure_warning(&path).is_some(), want, "{of_directory:o} {of_file:o}");
        }
        assert_eq!(exposure_warning(&directory.path().join("missing")), None);
    }
}
