//! Stories of directories, and which files count in each.

use super::Takeover::{Keep, Replace, SetAside};
use super::*;
use crate::files::manifest::tests::{file, manifest};

const SECOND: u64 = 1_000_000_001;
const MARKER: Option<u64> = Some(7);

/// `gw-1` ran the service until it crashed at 100 s, and `gw-2` took its last copy at 200 s.
fn head() -> Head {
    let writer = |machine: &str, taken| Writer {
        machine: machine.to_owned(),
        marker_ns: 7,
        taken_ns: taken * SECOND,
        unsaved_ns: 5 * SECOND,
        exclude: Vec::new(),
        digest: None,
    };
    let first = Head::after(None, Vec::new(), writer("gw-1", 100));
    let head = Head::after(Some(&first), Vec::new(), writer("gw-2", 200));
    Head::decode(&head.encode()).unwrap()
}

fn local(entries: &[(&str, Content)], changed: u64, marker_ns: Option<u64>) -> Local {
    let manifest = manifest(entries);
    let changed_ns = manifest
        .entries
        .keys()
        .map(|path| (path.clone(), changed * SECOND))
        .collect();
    Local {
        manifest,
        changed_ns,
        marker_ns,
        proof: Some(Proof::default()),
        ..Local::default()
    }
}

#[test]
fn the_newest_files_count_and_none_that_was_never_stored_is_lost() {
    let copy = [("a", file("stored")), ("b", file("stored"))];
    let (other, fewer) = (&[("a", file("other"))][..], &copy[..1]);
    let new_disk = [("lost+found", Content::Folder)];
    let stories = [
        (
            "the copy had failed",
            "gw-1",
            Local {
                is_unsaved: true,
                ..local(other, 99, MARKER)
            },
            SetAside,
        ),
        (
            "a restart in place",
            "gw-2",
            local(other, 201, MARKER),
            Keep,
        ),
        (
            "a file was removed since",
            "gw-2",
            local(fewer, 201, MARKER),
            Keep,
        ),
        (
            "nothing has changed",
            "gw-2",
            local(&copy, 150, MARKER),
            Keep,
        ),
        (
            "a power cut undid a write",
            "gw-2",
            local(other, 199, MARKER),
            SetAside,
        ),
        (
            "an old image lacks a file",
            "gw-2",
            local(fewer, 150, MARKER),
            SetAside,
        ),
        (
            "a backup was put back",
            "gw-2",
            local(other, 300, Some(8)),
            SetAside,
        ),
        (
            "a restore was interrupted",
            "gw-2",
            local(fewer, 300, None),
            SetAside,
        ),
        (
            "all files were deleted",
            "gw-2",
            local(&[], 300, MARKER),
            Replace,
        ),
        ("a new disk", "gw-2", local(&new_disk, 300, None), Replace),
        (
            "a clone of the disk",
            "gw-3",
            local(other, 300, MARKER),
            SetAside,
        ),
        (
            "the service comes back",
            "gw-1",
            local(other, 99, MARKER),
            Replace,
        ),
        (
            "the last seconds before a crash",
            "gw-1",
            local(other, 103, MARKER),
            SetAside,
        ),
        (
            "an edit on the standby",
            "gw-1",
            local(other, 300, MARKER),
            SetAside,
        ),
    ];
    for (story, machine, local, expected) in stories {
        assert_eq!(
            decide(machine, &local, &copy, None),
            Ok(expected),
            "{story}"
        );
    }
}

#[test]
fn the_old_time_of_a_mapped_file_does_not_speak_against_a_directory() {
    let copy = [("db-shm", file("stored")), ("db-wal", file("stored"))];
    let written = [("db-shm", file("later")), ("db-wal", file("later"))];
    let mut local = local(&written, 190, MARKER);
    assert_eq!(decide("gw-2", &local, &copy, None), Ok(SetAside));
    // A virtual machine that was set back with its memory has sent earlier copies only.
    for (sent, mount, expected) in [(200, "", Keep), (195, "", SetAside), (200, "new", SetAside)] {
        let local = Local {
            sent_ns: vec![sent * SECOND],
            mount: mount.to_owned(),
            ..local.clone()
        };
        assert_eq!(decide("gw-2", &local, &copy, None), Ok(expected));
    }
    local.changed_ns.insert(b"db-wal".to_vec(), 201 * SECOND);
    assert_eq!(decide("gw-2", &local, &copy, None), Ok(Keep));
}

#[test]
fn an_empty_copy_replaces_no_file() {
    let local = local(&[("a", file("own"))], 1, None);
    assert_eq!(decide("gw-3", &local, &[], None), Ok(Keep));
}

fn decide(
    machine: &str,
    local: &Local,
    copy: &[(&str, Content)],
    custody: Option<&Custody>,
) -> Result<Takeover, Wait> {
    let (mut head, copy) = (head(), manifest(copy));
    head.writer.digest = Some(copy.digest());
    Evidence {
        machine,
        local,
        copy: Some((&head, &copy)),
        custody,
        accepts_stale: false,
    }
    .takeover()
}

/// `gw-2` has changed its file since the copy, and has lost power. Then the story amends the facts.
fn after_a_boot(
    story: impl FnOnce(&mut Local, &mut Proof, &mut Custody),
) -> Result<Takeover, Wait> {
    let mut local = local(&[("a", file("other"))], 300, MARKER);
    let mut proof = Proof {
        directory: 7,
        generation: 3,
        mount: "earlier".into(),
        ..Proof::default()
    };
    let mut custody = Custody {
        machine: "gw-2".into(),
        directory: 7,
        generation: 3,
        base_ns: 200 * SECOND,
        ..Custody::default()
    };
    story(&mut local, &mut proof, &mut custody);
    local.proof = Some(proof);
    decide("gw-2", &local, &[("a", file("stored"))], Some(&custody))
}

fn the_file() -> BTreeSet<Vec<u8>> {
    [b"a".to_vec()].into()
}

#[test]
fn after_a_boot_a_directory_counts_only_if_it_was_sealed_or_has_all_of_the_copy() {
    assert_eq!(after_a_boot(|_, _, _| {}), Ok(SetAside));
    assert_eq!(
        after_a_boot(|local, _, _| local.extended = the_file()),
        Ok(Keep)
    );
    assert_eq!(after_a_boot(|_, proof, _| proof.is_sealed = true), Ok(Keep));
    let old_image = after_a_boot(|_, proof, _| (proof.is_sealed, proof.generation) = (true, 2));
    assert_eq!(old_image, Ok(SetAside));
    for (synced, expected) in [(299, SetAside), (301, Keep)] {
        let emptied = after_a_boot(|local, proof, _| {
            (local.emptied, proof.is_sealed, proof.synced_ns) = (the_file(), true, synced * SECOND);
        });
        assert_eq!(emptied, Ok(expected));
    }
    assert_eq!(
        after_a_boot(|local, _, _| local.is_unsaved = true),
        Ok(Keep)
    );
}

#[test]
fn while_the_copy_is_behind_only_the_proven_directory_counts_unless_an_operator_decides() {
    type Story = fn(&mut Local, &mut Proof, &mut Custody);
    let stories: [(Story, _); 9] = [
        (|_, _, _| {}, Ok(Keep)),
        (
            |_, _, custody| custody.machine = "gw-1".into(),
            Err(Wait::Elsewhere("gw-1".into())),
        ),
        (|_, proof, _| proof.generation = 2, Err(Wait::Unproven)),
        (|_, proof, _| proof.directory = 8, Err(Wait::Unproven)),
        (|local, _, _| local.is_unsaved = false, Err(Wait::Unproven)),
        (
            |local, _, _| local.manifest = manifest(&[]),
            Err(Wait::Unproven),
        ),
        (
            |local, _, _| local.emptied = the_file(),
            Err(Wait::Emptied(b"a".into())),
        ),
        (
            |local, proof, _| (local.is_vouched_for, proof.generation) = (true, 2),
            Ok(Keep),
        ),
        // An earlier version has stored a copy since the record was written.
        (
            |_, _, custody| (custody.machine, custody.base_ns) = ("gw-1".into(), 1),
            Ok(SetAside),
        ),
    ];
    for (number, (story, expected)) in stories.into_iter().enumerate() {
        let [unasked, accepted] = [false, true].map(|accepted| {
            after_a_boot(|local, proof, custody| {
                local.is_unsaved = true;
                custody.behind = Some(Behind {
                    accepted,
                    ..Behind::default()
                });
                story(local, proof, custody);
            })
        });
        assert_eq!(unasked, expected, "story {number}");
        assert_eq!(
            accepted.unwrap() == Keep,
            expected == Ok(Keep),
            "story {number}"
        );
    }
}

#[test]
fn only_a_directory_that_equals_its_last_copy_is_replaced() {
    let (mut head, stored, copy) = (
        head(),
        [("a", file("earlier"))],
        manifest(&[("a", file("later"))]),
    );
    head.earlier[0].digest = Some(manifest(&stored).digest());
    for (entries, expected) in [(stored, Replace), ([("a", file("never stored"))], SetAside)] {
        let evidence = Evidence {
            machine: "gw-1",
            local: &local(&entries, 1, MARKER),
            copy: Some((&head, &copy)),
            custody: None,
            accepts_stale: false,
        };
        assert_eq!(evidence.takeover(), Ok(expected));
    }
}

#[test]
fn files_without_a_copy_are_recorded_before_the_program_starts() {
    let local = local(&[("a", file("own"))], 1, None);
    let evidence = Evidence {
        machine: "gw-1",
        local: &local,
        copy: None,
        custody: None,
        accepts_stale: false,
    };
    assert_eq!(evidence.next_custody().pins(), Some("gw-1"));
}

#[test]
fn a_copy_by_an_earlier_version_ends_the_wait_for_another_machine() {
    let files = [("a", file("stored"))];
    for (base, is_outdated) in [(100, true), (200, false)] {
        let custody = Custody {
            machine: "gw-1".into(),
            directory: 7,
            base_ns: base * SECOND,
            behind: Some(Behind::default()),
            ..Custody::default()
        };
        let evidence = Evidence {
            machine: "gw-2",
            local: &local(&files, 200, MARKER),
            copy: Some((&head(), &manifest(&files))),
            custody: Some(&custody),
            accepts_stale: false,
        };
        let record = evidence.late_report().unwrap_or(custody.clone());
        assert_eq!(record.pins().is_none(), is_outdated);
    }
}

/// `gw-2` ran the service at generation 4. It failed, `gw-1` went on alone, and then `gw-2` took over by time.
#[test]
fn after_a_take_over_only_a_directory_that_has_run_the_service_since_counts() {
    let (stored, own) = ([("a", file("stored"))], [("a", file("own"))]);
    let custody = Custody {
        machine: "gw-1".into(),
        generation: 4,
        is_presumed: true,
        behind: Some(Behind::default()),
        ..Custody::default()
    };
    let stories = [
        ("gw-1", Some(5), Ok(Keep)),
        ("gw-1", Some(3), Ok(SetAside)),
        ("gw-1", None, Err(Wait::Unproven)),
        ("gw-2", Some(4), Err(Wait::Elsewhere("gw-1".into()))),
    ];
    for (machine, generation, expected) in stories {
        let proof = generation.map(|generation| Proof {
            generation,
            ..Proof::default()
        });
        let evidence = Evidence {
            machine,
            local: &Local {
                proof,
                ..local(&own, 300, MARKER)
            },
            copy: Some((&head(), &manifest(&stored))),
            custody: Some(&custody),
            accepts_stale: false,
        };
        assert_eq!(evidence.takeover(), expected, "{machine} {generation:?}");
    }
}

/// `gw-2` ran the service at generation 4, and went on alone. It lost its power, and then `gw-1` took over by time.
#[test]
fn after_a_take_over_the_directory_that_kept_the_service_counts() {
    let (stored, own) = ([("a", file("stored"))], [("a", file("own"))]);
    let known = Custody {
        machine: "gw-2".into(),
        directory: 7,
        generation: 4,
        ..Custody::default()
    };
    let custody = known.left_to("gw-2", None).unwrap();
    let stories = [
        ("it ran on", 7, 4, Ok(Keep)),
        ("it was restarted", 7, 5, Ok(Keep)),
        ("an earlier image", 7, 3, Err(Wait::Unproven)),
        ("another directory", 8, 5, Err(Wait::Unproven)),
    ];
    for (story, directory, generation, expected) in stories {
        let proof = Some(Proof {
            directory,
            generation,
            mount: "an earlier boot".into(),
            ..Proof::default()
        });
        let evidence = Evidence {
            machine: "gw-2",
            local: &Local {
                proof,
                ..local(&own, 300, MARKER)
            },
            copy: Some((&head(), &manifest(&stored))),
            custody: Some(&custody),
            accepts_stale: false,
        };
        assert_eq!(evidence.takeover(), expected, "{story}");
    }
}

#[test]
fn files_are_left_behind_only_if_the_cluster_has_lost_their_copy() {
    let (head, copy) = (head(), manifest(&[("a", file("stored"))]));
    let stories = [
        (
            "a crash after the last copy",
            "gw-1",
            "other",
            Some(100),
            false,
        ),
        ("a later copy is lost", "gw-1", "other", Some(150), true),
        ("all its copies are lost", "gw-3", "other", Some(150), true),
        (
            "the lost copy had nothing new",
            "gw-1",
            "stored",
            Some(150),
            false,
        ),
        (
            "files from before the first start",
            "gw-3",
            "other",
            None,
            false,
        ),
        ("its files still count", "gw-2", "other", Some(250), false),
    ];
    for (story, machine, content, stored, expected) in stories {
        let local = Local {
            stored_ns: stored.map(|it| it * SECOND),
            ..local(&[("a", file(content))], 251, MARKER)
        };
        let evidence = Evidence {
            machine,
            local: &local,
            copy: Some((&head, &copy)),
            custody: None,
            accepts_stale: false,
        };
        assert_eq!(evidence.is_left_behind(), expected, "{story}");
    }
}

#[test]
fn a_takeover_is_complete_only_with_files_that_were_handed_over() {
    let (head, local) = (head(), Local::default());
    let (files, no_files) = (manifest(&[("a", file("stored"))]), manifest(&[]));
    let stories = [
        (Some(&files), false, None, None),
        (None, false, None, Some("no files")),
        (Some(&no_files), false, None, Some("no files")),
        (Some(&files), true, None, Some("the last")),
        (
            Some(&files),
            false,
            Some(Behind::default()),
            Some("the last"),
        ),
    ];
    for (copy, is_open, behind, expected) in stories {
        let custody = Custody {
            machine: "gw-2".into(),
            is_open,
            behind,
            ..Custody::default()
        };
        let evidence = Evidence {
            machine: "gw-1",
            local: &local,
            copy: copy.map(|copy| (&head, copy)),
            custody: Some(&custody),
            accepts_stale: true,
        };
        assert_eq!(evidence.shortfall().map(|why| &why[..8]), expected);
    }
}
