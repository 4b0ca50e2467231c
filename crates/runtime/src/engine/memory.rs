//! Determines the memory available to this process: the machine's, or a lower cgroup limit or `ulimit`.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Makes the allocator return the state's pages and larger blocks to the system when they are freed. By default glibc
/// starts keeping blocks of up to 32 MB as soon as one is freed. A few smaller ones are kept: each exchange of a small
/// model needs three, and new memory takes longer to get than to fill.
pub fn give_back() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: it changes settings of the allocator, and nothing that was allocated.
    unsafe {
        let page = driftless_protocol::agreed::state::PAGE_BYTES as i32;
        libc::mallopt(libc::M_MMAP_THRESHOLD, page);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 3 * page);
    }
}

/// Returns the smaller freed blocks to the system too.
pub fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: it touches only memory that is free.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// The available memory in bytes, if the system reports it.
pub fn total() -> Option<u64> {
    let all = driftless_platform::machine::total_memory();
    let own = read_to_string("/proc/self/cgroup").unwrap_or_default();
    let of_process = read_to_string("/proc/self/limits").ok().and_then(|text| process_limit(&text));
    all.into_iter().chain(limit(Path::new("/sys/fs/cgroup"), &own)).chain(of_process).min()
}

/// The lower of the soft limits on the data segment and the address space.
fn process_limit(limits: &str) -> Option<u64> {
    let values = limits
        .lines()
        .filter_map(|line| line.strip_prefix("Max data size").or(line.strip_prefix("Max address space")));
    values.filter_map(|values| values.split_whitespace().next()?.parse().ok()).min()
}

/// The lowest limit of this process's cgroups and their ancestors. `own` has one line per hierarchy, with its
/// controllers and path. In a container that path may lie outside, and only the root is visible.
fn limit(root: &Path, own: &str) -> Option<u64> {
    let of_line = |line: &str| {
        let mut fields = line.splitn(3, ':').skip(1);
        let (controllers, path) = (fields.next()?, fields.next()?);
        let path = path.trim_start_matches('/').to_owned();
        match controllers {
            "" => Some((root.to_owned(), "memory.max", path)),
            _ if controllers.split(',').any(|one| one == "memory") => {
                Some((root.join("memory"), "memory.limit_in_bytes", path))
            }
            _ => None,
        }
    };
    let groups = own.lines().filter_map(of_line).flat_map(|(root, file, path)| {
        let above: Vec<PathBuf> =
            Path::new(&path).ancestors().map(|group| root.join(group).join(file)).collect();
        above
    });
    // "max", or a number that no machine has, is no limit.
    groups.filter_map(|file| read_to_string(file).ok()?.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ulimit_counts() {
        let limits =
            "Max stack size  8388608  unlimited  bytes\nMax address space  unlimited  unlimited  bytes\n";
        assert_eq!(process_limit(limits), None);
        assert_eq!(
            process_limit(&format!("{limits}Max data size  8192000000  unlimited  bytes\n")),
            Some(8_192_000_000)
        );
    }

    #[test]
    fn the_least_limit_of_the_groups_above_counts() {
        let root = tempfile::tempdir().unwrap();
        let put = |file: &str, text: &str| {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        };
        let limit = |own: &str| limit(root.path(), own);
        assert_eq!(limit("0::/user.slice/job\n"), None);
        put("user.slice/memory.max", "4000\n");
        put("user.slice/job/memory.max", "max\n");
        assert_eq!(limit("0::/user.slice/job\n"), Some(4000));
        // A container that sees only its own group.
        put("memory.max", "3000\n");
        assert_eq!(limit("0::/../../elsewhere\n"), Some(3000));
        // cgroup v1, where an unlimited group reports a huge number.
        put("memory/docker/a1/memory.limit_in_bytes", "2000");
        put("memory/memory.limit_in_bytes", "9223372036854771712");
        assert_eq!(limit("9:cpu,cpuacct:/\n4:memory:/docker/a1\n"), Some(2000));
    }
}
