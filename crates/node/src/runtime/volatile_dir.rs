//! Notices a data directory that ends with its container or at the next boot.
//!
//! Each start is a new node then, and the one before keeps its vote. With a new name each time, no newcomer takes its
//! place at once: a few restarts leave the cluster without a majority.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The warning about such a directory.
pub(crate) fn warning(dir: &Path) -> Option<String> {
    let markers = ["/.dockerenv", "/run/.containerenv"];
    let in_container = markers.iter().any(|file| Path::new(file).exists())
        || std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let place = volatile_place(dir, in_container)?;
    Some(format!(
        "the data directory {} is {place}. Each start without it is a new node without the stored keys, and a few of those use up the \
         cluster's votes: put --data-dir on a disk or a volume, and keep the node's name",
        dir.display()
    ))
}

/// Whether the directory is in memory.
pub(crate) fn is_memory(dir: &Path) -> bool {
    is_in_memory(dir, MAX_LAYERS)
}

/// Types of file systems, as `statfs` tells them.
const TMPFS: u32 = 0x0102_1994;
const RAMFS: u32 = 0x8584_58f6;
const OVERLAY: u32 = 0x794c_7630;

/// How many layers of overlays, loop devices and mappings are followed.
const MAX_LAYERS: usize = 8;

fn volatile_place(dir: &Path, in_container: bool) -> Option<&'static str> {
    if is_in_memory(dir, MAX_LAYERS) {
        return Some("in memory, and is lost at the next boot");
    }
    // Routers keep their whole system on an overlay that lasts.
    let is_of_container = in_container && file_system(dir) == Some(OVERLAY);
    is_of_container.then_some("on no volume, and is lost with this container")
}

/// Whether writes to this path end in memory, through whatever layers.
fn is_in_memory(path: &Path, layers: usize) -> bool {
    match file_system(path) {
        _ if layers == 0 => false,
        None => false,
        Some(TMPFS | RAMFS) => true,
        Some(OVERLAY) => match upper_layer(path).filter(|upper| upper.exists()) {
            Some(upper) => is_in_memory(&upper, layers - 1),
            None => has_figures_of_tmpfs(path),
        },
        Some(_) => fs::metadata(path).is_ok_and(|file| {
            let device = file.dev() as rustix::fs::Dev;
            let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
            let device = PathBuf::from(format!("/sys/dev/block/{major}:{minor}"));
            is_device_in_memory(&device, layers)
        }),
    }
}

/// The upper layer of a root may be out of sight since the boot, but the overlay reports its figures. A tmpfs of the
/// default size has exactly as many inodes as blocks, and a file system on a disk has not.
fn has_figures_of_tmpfs(path: &Path) -> bool {
    rustix::fs::statvfs(path).is_ok_and(|it| it.f_blocks > 0 && it.f_blocks == it.f_files)
}

/// Whether a block device, given by its directory in `/sys`, lies in memory.
fn is_device_in_memory(device: &Path, layers: usize) -> bool {
    let Some(below) = layers.checked_sub(1) else {
        return false;
    };
    let Ok(device) = device.canonicalize() else {
        return false;
    };
    if device.join("partition").exists() {
        return is_device_in_memory(&device.join(".."), below);
    }
    if let Ok(file) = fs::read_to_string(device.join("loop/backing_file")) {
        return is_in_memory(Path::new(file.trim_end_matches('\n')), below);
    }
    let name = device.file_name().unwrap_or_default().to_string_lossy();
    let mut mapped = fs::read_dir(device.join("slaves"))
        .into_iter()
        .flatten()
        .flatten()
        .peekable();
    match mapped.peek() {
        // A mirror with one real disk lasts.
        Some(_) => mapped.all(|part| is_device_in_memory(&part.path(), below)),
        None => name.starts_with("zram") || name.starts_with("ram"),
    }
}

/// The directory that takes the writes to the overlay at `path`.
fn upper_layer(path: &Path) -> Option<PathBuf> {
    let mounts = fs::read("/proc/self/mounts").ok()?;
    upper_layer_in(
        &String::from_utf8_lossy(&mounts),
        &path.canonicalize().ok()?,
    )
}

fn upper_layer_in(mounts: &str, path: &Path) -> Option<PathBuf> {
    let unescaped = |text: &str| PathBuf::from(text.replace("\\040", " "));
    let mount = |line| {
        let mut fields = str::split(line, ' ');
        Some((unescaped(fields.nth(1)?), fields.nth(1)?))
    };
    let above = mounts.lines().filter_map(mount);
    let above = above.filter(|(point, _)| path.starts_with(point));
    // Of mounts at one point the last is on top.
    let (_, options) = above.max_by_key(|(point, _)| point.as_os_str().len())?;
    let mut options = options.split(',');
    options.find_map(|option| option.strip_prefix("upperdir=").map(unescaped))
}

fn file_system(dir: &Path) -> Option<u32> {
    // The field's width and sign differ between systems; every type fits 32 bits.
    let kind = i128::from(rustix::fs::statfs(dir).ok()?.f_type);
    u32::try_from(kind & i128::from(u32::MAX)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_upper_layer_is_that_of_the_nearest_mount() {
        let mounts = "/dev/root / ext4 rw 0 0
overlayroot / overlay rw,lowerdir=/media/root-ro,upperdir=/media/root-rw/overlay,workdir=/w 0 0
overlay /srv/my\\040data overlay rw,lowerdir=/l,upperdir=/mnt/my\\040card,workdir=/w 0 0
/dev/sda1 /var/lib/mq ext4 rw 0 0";
        let upper = |path| upper_layer_in(mounts, Path::new(path));
        assert_eq!(
            upper("/var/lib/mqraft"),
            Some("/media/root-rw/overlay".into())
        );
        assert_eq!(upper("/srv/my data/node"), Some("/mnt/my card".into()));
        assert_eq!(upper("/var/lib/mq/node"), None);
    }

    #[test]
    fn a_device_is_in_memory_if_all_below_it_is() {
        let sys = testkit::temp_dir();
        let device = |name: &str, parts: &[&str]| {
            let dir = sys.path().join(name);
            fs::create_dir_all(dir.join("slaves")).unwrap();
            for part in parts {
                let link = dir.join("slaves").join(part);
                std::os::unix::fs::symlink(sys.path().join(part), link).unwrap();
            }
            dir
        };
        let is_in_memory = |dir: PathBuf| is_device_in_memory(&dir, MAX_LAYERS);
        assert!(is_in_memory(device("zram0", &[])));
        assert!(!is_in_memory(device("mmcblk0", &[])));
        assert!(is_in_memory(device("dm-0", &["zram0"])));
        assert!(!is_in_memory(device("md0", &["zram0", "mmcblk0"])));
        assert!(!is_in_memory(device("dm-1", &["dm-1"])), "a circle ends");
        let partition = device("zram0/part1", &[]);
        fs::write(partition.join("partition"), "1").unwrap();
        assert!(is_in_memory(partition));
    }
}
