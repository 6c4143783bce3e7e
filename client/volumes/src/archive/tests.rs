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
    send_changes(from, &Stamps::decode(&copy.encode()), Writers::Running, &mut archive).unwrap();
    archive
}

/// Returns the number of bytes that were written.
fn round(from: &Path, to: &Path, copy: &mut Manifest) -> u64 {
    let archive = changes(from, copy);
    let done = apply_changes(to, copy, &mut archive.as_slice(), &|_| {}).unwrap();
    assert_eq!(listing(to), listing(from));
    done.bytes
}

#[test]
fn an_import_restores_owners_times_links_holes_and_attributes() {
    let from = varied_volume();
    let to = tempdir().unwrap();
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
    let from = varied_volume();
    let by_tar = tempdir().unwrap();
    let by_us = tempdir().unwrap();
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
    let from = varied_volume();
    let to = tempdir().unwrap();
    let mut copy = Manifest::default();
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
fn a_recent_file_is_sent_again_if_only_its_digest_differs() {
    let from = tempdir().unwrap();
    let to = tempdir().unwrap();
    let mut copy = Manifest::default();
    // Each text ends with its own CRC-32, so both have the same.
    fs::write(from.path().join("table"), b"a\x43\xbe\xb7\xe8").unwrap();
    round(from.path(), to.path(), &mut copy);
    fs::write(to.path().join("table"), b"b\xf9\xef\xbe\x71").unwrap();
    let (_, digest) = copy.0.get_mut(Path::new("table")).unwrap();
    *digest = Some(manifest::digest(&File::open(to.path().join("table")).unwrap()).unwrap());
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
    let from = tempdir().unwrap();
    let to = tempdir().unwrap();
    let mut copy = Manifest::default();
    shell(from.path(), "for name in a b c; do head -c 1000000 /dev/urandom > $name; done");
    let archive = changes(from.path(), &copy);
    let error = apply_changes(to.path(), &mut copy, &mut archive[..2_500_000].chain(Broken), &|_| {}).unwrap_err();
    assert!(matches!(error, Error::Interrupted(_)), "{error}");
    assert_eq!(round(from.path(), to.path(), &mut copy), 1_000_000);
}

#[test]
fn the_copy_hears_why_the_volume_cannot_be_read() {
    let from = tempdir().unwrap();
    let to = tempdir().unwrap();
    let mut copy = Manifest::default();
    fs::create_dir_all(from.path().join("d/".repeat(300))).unwrap();
    let archive = changes(from.path(), &copy);
    let error = apply_changes(to.path(), &mut copy, &mut archive.as_slice(), &|_| {}).unwrap_err();
    assert!(error.to_string().contains("has more than 256 levels"), "{error}");
    assert!(check_limits(from.path()).unwrap_err().to_string().contains("has more than 256 levels"));
}

#[test]
fn a_round_frees_the_room_of_a_renamed_file_before_it_writes() {
    let from = tempdir().unwrap();
    let to = tempdir().unwrap();
    let mut copy = Manifest::default();
    shell(from.path(), "mkdir z; head -c 1M /dev/urandom > z/table; ln z/table z/link; echo 1 > kept");
    round(from.path(), to.path(), &mut copy);
    shell(from.path(), "mv z a");
    let before_writing = std::cell::RefCell::new(None);
    let note = |bytes: u64| drop(before_writing.replace(Some((bytes >> 20, shell(to.path(), "find . | sort")))));
    let archive = changes(from.path(), &copy);
    apply_changes(to.path(), &mut copy, &mut archive.as_slice(), &note).unwrap();
    assert_eq!(before_writing.take(), Some((1, ".\n./kept\n".to_owned())));
    assert_eq!(listing(to.path()), listing(from.path()));
}

#[test]
fn what_a_task_adds_during_a_round_waits_for_the_next() {
    /// Runs the script when the survey has been sent.
    struct Meddling<'a>(Vec<u8>, Option<(&'a Path, &'a str)>);
    impl io::Write for Meddling<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.1.take().map(|(dir, script)| shell(dir, script));
            self.0.write(bytes)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let from = tempdir().unwrap();
    let to = tempdir().unwrap();
    let mut copy = Manifest::default();
    shell(from.path(), "mkdir old; head -c 1M /dev/urandom > old/table");
    round(from.path(), to.path(), &mut copy);
    shell(from.path(), "echo 1 > log");
    let script = "mv old renamed; head -c 1M /dev/urandom | tee new >> log";
    let mut out = Meddling(Vec::new(), Some((from.path(), script)));
    send_changes(from.path(), &Stamps::decode(&copy.encode()), Writers::Running, &mut out).unwrap();
    apply_changes(to.path(), &mut copy, &mut out.0.as_slice(), &|_| {}).unwrap();
    assert!(orch_host::tree::allocated_bytes(to.path()) < 1 << 20);
    round(from.path(), to.path(), &mut copy);
}

#[test]
fn a_copy_on_one_node_keeps_everything() {
    let from = varied_volume();
    let to = tempdir().unwrap();
    copy(from.path(), to.path()).unwrap();
    assert_eq!(listing(to.path()), listing(from.path()));
}

/// The headers of an entry without content.
fn entry(kind: EntryType, path: &str, link: &str, attributes: &attributes::Attributes, is_unsure: bool) -> Vec<u8> {
    let note = &records::CopyNote { is_unsure, ..Default::default() };
    let path = path.as_bytes();
    let link = link.as_bytes();
    let mut bytes = Vec::new();
    records::Record { kind, path, attributes, note, link, device: 0, size: 0, extents: &[] }.write(&mut bytes).unwrap();
    bytes
}

#[test]
fn no_record_makes_the_agent_open_the_target_of_a_link() {
    let root = tempdir().unwrap();
    let archive = [entry(EntryType::Symlink, "link", "absent", &Default::default(), true), vec![0; 1024]].concat();
    import(root.path(), &mut archive.as_slice()).unwrap();
    apply_changes(root.path(), &mut Manifest::default(), &mut archive.as_slice(), &|_| {}).unwrap();
}

#[test]
fn an_import_keeps_a_bounded_amount_in_memory() {
    let xattrs = [(b"user.a".to_vec(), vec![b'x'; 4_000_000])].into();
    let large = entry(EntryType::Directory, "dir", "", &attributes::Attributes { xattrs, ..Default::default() }, false);
    let start: Box<dyn Read> = Box::new(io::empty());
    let mut archive = (0..70).fold(start, |all, _| Box::new(all.chain(large.as_slice())));
    let error = import(tempdir().unwrap().path(), &mut archive).unwrap_err();
    assert!(error.to_string().contains("more than 256 MiB"), "{error}");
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
    let root = outside.path().join("volume");
    let out = outside.path().to_str().unwrap();
    let untouched = || shell(outside.path(), "stat -c '%n %a %h %s' . key; ls");
    let before = untouched();
    let whole = exported(varied_volume().path());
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
        (entry(Directory, &"d/".repeat(257), "", &Default::default(), false), "more than 256 levels"),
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
