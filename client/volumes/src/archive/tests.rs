use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use tar::{EntryType, Header};
use tempfile::{TempDir, tempdir};

use super::*;
use crate::Error;

fn shell(dir: &Path, script: &str) -> String {
    let output = Command::new("bash").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// All that has to survive, by programs that share no code with ours.
fn listing(dir: &Path) -> String {
    shell(dir, "find . -printf '%p %y %m %U:%G %T@ %n %l\\n' | sort; find . -type f -exec cksum {} + | sort")
}

fn varied_volume() -> TempDir {
    let dir = tempdir().unwrap();
    let script = r#"
        long=$(printf 'n%.0s' {1..200}); mkdir -p $long/$long sealed empty
        echo deep > $long/$long/$'\xff\n odd'; echo one > sealed/file; ln sealed/file hard; ln -s $long//./$long/ soft
        ln -s /etc out; mkfifo pipe; touch -d 1960-01-01 zero; chmod 2750 empty; chmod 500 sealed
        if [ $UID = 0 ]; then chown 70000:3 hard; fi"#;
    shell(dir.path(), script);
    let sparse = File::create(dir.path().join("sparse")).unwrap();
    (1..60).for_each(|number| sparse.write_all_at(b"data", number << 18).unwrap());
    sparse.set_len(20 << 20).unwrap();
    for (name, value) in [("user.plain", "a"), ("user.lines", "a\nb")] {
        rustix::fs::setxattr(dir.path().join("sparse"), name, value.as_bytes(), rustix::fs::XattrFlags::empty())
            .unwrap();
    }
    dir
}

fn exported(root: &Path) -> Vec<u8> {
    let mut archive = Vec::new();
    export(root, &mut archive, &|| Ok(())).unwrap();
    archive
}

fn changes(from: &Path, copy: &Manifest) -> Vec<u8> {
    let mut archive = Vec::new();
    send_changes(from, &Stamps::decode(&copy.encode()), &mut archive).unwrap();
    archive
}

/// Returns the number of bytes that were written.
fn round(from: &Path, to: &Path, copy: &mut Manifest) -> u64 {
    let archive = changes(from, copy);
    let done = apply_changes(to, copy, &mut archive.as_slice()).unwrap();
    assert_eq!(listing(to), listing(from));
    done.bytes
}

#[test]
fn an_import_restores_owners_times_links_holes_and_attributes() {
    let (from, to) = (varied_volume(), tempdir().unwrap());
    let done = import(to.path(), &mut exported(from.path()).as_slice()).unwrap();
    assert_eq!(listing(to.path()), listing(from.path()));
    assert_eq!(done.warnings.into_values().collect::<Vec<_>>(), [Path::new("out")]);
    assert!(shell(to.path(), "stat -c %b sparse").trim().parse::<u64>().unwrap() < 2000, "its holes are filled");
    let mut value = [0; 3];
    rustix::fs::getxattr(to.path().join("sparse"), "user.lines", &mut value[..]).unwrap();
    assert_eq!(&value, b"a\nb");
}

#[test]
fn gnu_tar_reads_our_archives_and_we_read_its() {
    let (from, by_tar, by_us) = (varied_volume(), tempdir().unwrap(), tempdir().unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, zstd::decode_all(exported(from.path()).as_slice()).unwrap()).unwrap();
    shell(by_tar.path(), &format!("tar xpf {}", file.path().display()));
    assert_eq!(listing(by_tar.path()), listing(from.path()));
    shell(from.path(), &format!("find . -exec touch -hd 2020-02-02 {{}} +; tar czSf {} .", file.path().display()));
    import(by_us.path(), &mut File::open(&file).unwrap()).unwrap();
    assert_eq!(listing(by_us.path()), listing(from.path()));
}

#[test]
fn a_later_round_sends_only_changes_and_follows_each_kind_of_them() {
    let (from, to, mut copy) = (varied_volume(), tempdir().unwrap(), Manifest::default());
    round(from.path(), to.path(), &mut copy);
    assert_eq!(round(from.path(), to.path(), &mut copy), 0);
    for (change, bytes) in [
        ("chmod u+w sealed; echo two > hard", 4),
        ("rm hard zero; mkdir zero; echo in > zero/file", 7),
        ("rm -r zero out; ln -s /tmp zero; mkdir out; echo in > out/file", 3),
        ("mv out swapped; mv sealed out; mv swapped sealed", 7),
        ("chmod 4711 out/file; rm -r n*", 4),
    ] {
        shell(from.path(), change);
        assert_eq!(round(from.path(), to.path(), &mut copy), bytes, "{change}");
    }
}

/// As after a write to a mapped page that was dirty already.
#[test]
fn a_recent_file_is_sent_again_if_only_its_checksum_differs() {
    let (from, to, mut copy) = (tempdir().unwrap(), tempdir().unwrap(), Manifest::default());
    shell(from.path(), "echo rows > table");
    round(from.path(), to.path(), &mut copy);
    let (_, checksum) = copy.0.get_mut(Path::new("table")).unwrap();
    *checksum = Some(!checksum.unwrap());
    assert_eq!(round(from.path(), to.path(), &mut copy), 5);
}

#[test]
fn an_interrupted_round_goes_on_with_the_files_that_are_missing() {
    struct Broken;
    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::ErrorKind::ConnectionReset.into())
        }
    }
    let (from, to, mut copy) = (tempdir().unwrap(), tempdir().unwrap(), Manifest::default());
    shell(from.path(), "for name in a b c; do head -c 1000000 /dev/urandom > $name; done");
    let archive = changes(from.path(), &copy);
    let error = apply_changes(to.path(), &mut copy, &mut archive[..2_500_000].chain(Broken)).unwrap_err();
    assert!(matches!(error, Error::Interrupted(_)), "{error}");
    assert_eq!(round(from.path(), to.path(), &mut copy), 1_000_000);
}

#[test]
fn the_copy_hears_why_the_volume_cannot_be_read() {
    let (from, to, mut copy) = (tempdir().unwrap(), tempdir().unwrap(), Manifest::default());
    fs::create_dir_all(from.path().join("d/".repeat(300))).unwrap();
    let archive = changes(from.path(), &copy);
    let error = apply_changes(to.path(), &mut copy, &mut archive.as_slice()).unwrap_err();
    assert!(error.to_string().contains("has more than 256 levels"), "{error}");
}

/// Entries by type, path and target, all with the mode 4755.
fn crafted(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (kind, path, target) in entries {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_entry_type(*kind);
        header.set_mode(0o4755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(0);
        header.set_cksum();
        archive.append(&header, io::empty()).unwrap();
    }
    archive.into_inner().unwrap()
}

#[test]
fn a_wrong_archive_is_refused_with_its_cause_and_touches_nothing_outside() {
    use EntryType::{Directory, Link, Regular, Symlink};
    let outside = tempdir().unwrap();
    shell(outside.path(), "mkdir volume; echo secret > key");
    let (root, out) = (outside.path().join("volume"), outside.path().to_str().unwrap());
    let untouched = || shell(outside.path(), "stat -c '%n %a %h %s' . key; ls");
    let (before, whole) = (untouched(), exported(varied_volume().path()));
    let mut endless_name = Header::new_gnu();
    endless_name.set_entry_type(EntryType::GNULongName);
    endless_name.set_size(1 << 40);
    endless_name.set_cksum();
    for (archive, expected) in [
        (crafted(&[(Regular, "a/../../escaped", "")]), "leads out of the volume"),
        (crafted(&[(Regular, &format!("{out}/escaped"), "")]), "leads out of the volume"),
        (crafted(&[(Symlink, "a", out), (Regular, "a/escaped", "")]), "lies behind \"a\""),
        (crafted(&[(Directory, "a/b", ""), (Symlink, "a", ".."), (Directory, "a/b", "")]), "lies behind \"a\""),
        (crafted(&[(Link, "a", "../key")]), "no earlier file of the archive"),
        (crafted(&[(Symlink, "a", ".."), (Link, "b", "a/key")]), "no earlier file of the archive"),
        (crafted(&[(Symlink, ".", "..")]), "root of the archive is no directory"),
        (crafted(&[(Regular, "a", "")])[..512].to_vec(), "cut short"),
        (Vec::new(), "cut short"),
        (whole[..whole.len() - 2].to_vec(), "damaged"),
        (vec![b'x'; 2000], "no usable tar archive"),
        ([&endless_name.as_bytes()[..], &vec![b'x'; 5 << 20][..]].concat(), "more than 4 MiB"),
    ] {
        let error = import(&root, &mut archive.as_slice()).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
        shell(&root, "chmod -R u+w .");
        empty(&root).unwrap();
        assert!(is_empty(&root).unwrap());
    }
    let replaced = crafted(&[(Directory, "a", ""), (Symlink, "a", out), (Symlink, "b", "../key"), (Regular, "b", "")]);
    import(&root, &mut replaced.as_slice()).unwrap();
    assert_eq!(untouched(), before);
}

#[test]
fn an_import_creates_no_privileged_files() {
    let root = tempdir().unwrap();
    let archive = crafted(&[(EntryType::Regular, "shell", ""), (EntryType::Block, "disk", "")]);
    assert_eq!(import(root.path(), &mut archive.as_slice()).unwrap().warnings.len(), 2);
    assert_eq!(shell(root.path(), "stat -c '%n %a' *"), "shell 755\n");
}
