//! The system call filter of a task: calls that reach the host are refused, all others are allowed.
//!
//! The program is written by hand, not with a library, because it must refuse the x32 ABI as well: the second table of
//! system calls on x86-64, through which a task could make every call that is refused in the first.

use caps::Capability;

use crate::capabilities::CapabilitySet;

/// Loads a word of the call's `seccomp_data` into the accumulator.
const LOAD: u32 = libc::BPF_LD | libc::BPF_W | libc::BPF_ABS;
const JUMP_EQUAL: u32 = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
const JUMP_AT_LEAST: u32 = libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K;
const JUMP_ANY_BIT: u32 = libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K;
const RETURN: u32 = libc::BPF_RET | libc::BPF_K;

// Offsets in `seccomp_data`.
const CALL_NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
/// The lower half of the first argument.
const FIRST_ARGUMENT: u32 = 16;

/// `AUDIT_ARCH_…` of 64-bit programs.
#[cfg(target_arch = "x86_64")]
const OUR_ARCHITECTURE: u32 = 0xc000_003e;
#[cfg(target_arch = "aarch64")]
const OUR_ARCHITECTURE: u32 = 0xc000_00b7;
/// The bit that marks calls of the x32 ABI, which have the same architecture and other numbers.
const X32_BIT: u32 = 0x4000_0000;

/// System calls that a task may use only with the capability beside them.
///
/// The kernel allows some of them without it: `unshare` for a new user namespace, `ptrace` for processes of the same
/// user.
const PRIVILEGED: &[(Capability, &[libc::c_long])] = &[
    (
        Capability::CAP_SYS_ADMIN,
        &[
            libc::SYS_mount,
            libc::SYS_umount2,
            libc::SYS_pivot_root,
            libc::SYS_fsopen,
            libc::SYS_fsconfig,
            libc::SYS_fsmount,
            libc::SYS_fspick,
            libc::SYS_open_tree,
            libc::SYS_move_mount,
            libc::SYS_mount_setattr,
            libc::SYS_setns,
            libc::SYS_unshare,
            libc::SYS_quotactl,
            libc::SYS_swapon,
            libc::SYS_swapoff,
            libc::SYS_fanotify_init,
            libc::SYS_lookup_dcookie,
            libc::SYS_bpf,
            libc::SYS_perf_event_open,
        ],
    ),
    (
        Capability::CAP_SYS_PTRACE,
        &[
            libc::SYS_ptrace,
            libc::SYS_process_vm_readv,
            libc::SYS_process_vm_writev,
            libc::SYS_kcmp,
            libc::SYS_pidfd_getfd,
        ],
    ),
    (Capability::CAP_SYS_MODULE, &[libc::SYS_init_module, libc::SYS_finit_module, libc::SYS_delete_module]),
    (Capability::CAP_SYS_BOOT, &[libc::SYS_kexec_load, libc::SYS_reboot]),
    (Capability::CAP_SYS_PACCT, &[libc::SYS_acct]),
    (Capability::CAP_SYS_TIME, &[libc::SYS_settimeofday, libc::SYS_clock_settime, libc::SYS_clock_adjtime]),
    (Capability::CAP_DAC_READ_SEARCH, &[libc::SYS_open_by_handle_at]),
    (Capability::CAP_SYSLOG, &[libc::SYS_syslog]),
    (Capability::CAP_SYS_TTY_CONFIG, &[libc::SYS_vhangup]),
    #[cfg(target_arch = "x86_64")]
    (Capability::CAP_SYS_BOOT, &[libc::SYS_kexec_file_load]),
    #[cfg(target_arch = "x86_64")]
    (Capability::CAP_SYS_RAWIO, &[libc::SYS_iopl, libc::SYS_ioperm]),
];

/// System calls that no task may use: key rings belong to no namespace, and the other calls are obsolete or a frequent
/// way out of sandboxes.
const FORBIDDEN: &[libc::c_long] = &[
    libc::SYS_add_key,
    libc::SYS_keyctl,
    libc::SYS_request_key,
    libc::SYS_userfaultfd,
    libc::SYS_io_uring_setup,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
    libc::SYS_nfsservctl,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_uselib,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_ustat,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_sysfs,
    #[cfg(target_arch = "x86_64")]
    libc::SYS__sysctl,
];

/// The flags with which `clone` makes namespaces. There is none for time namespaces.
const NEW_NAMESPACES: i32 = libc::CLONE_NEWNS
    | libc::CLONE_NEWCGROUP
    | libc::CLONE_NEWUTS
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWUSER
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWNET;

/// The filter for a task that has `capabilities`, as BPF instructions of eight bytes each.
///
/// A refused call fails with `EPERM`. `clone3` fails with `ENOSYS`, because a filter cannot see its flags, and programs
/// fall back to `clone`. 32-bit programs are killed: their calls have other numbers.
pub(crate) fn program(capabilities: CapabilitySet) -> Vec<u64> {
    let mut program = vec![
        instruction(LOAD, 0, 0, ARCHITECTURE),
        instruction(JUMP_EQUAL, 1, 0, OUR_ARCHITECTURE),
        instruction(RETURN, 0, 0, libc::SECCOMP_RET_KILL_PROCESS),
        instruction(LOAD, 0, 0, CALL_NUMBER),
        // Calls of the x32 ABI pass the check of the architecture, but have other numbers than the rules below.
        instruction(JUMP_AT_LEAST, 0, 1, X32_BIT),
        fail_with(libc::ENOSYS),
    ];
    let has = |capability: Capability| capabilities.contains(capability.into());
    let privileged = PRIVILEGED.iter().filter(|(needed, _)| !has(*needed)).flat_map(|(_, calls)| *calls);
    for call in privileged.chain(FORBIDDEN) {
        program.push(instruction(JUMP_EQUAL, 0, 1, number(*call)));
        program.push(fail_with(libc::EPERM));
    }
    if !has(Capability::CAP_SYS_ADMIN) {
        program.extend([
            instruction(JUMP_EQUAL, 0, 1, number(libc::SYS_clone3)),
            fail_with(libc::ENOSYS),
            instruction(JUMP_EQUAL, 0, 3, number(libc::SYS_clone)),
            instruction(LOAD, 0, 0, FIRST_ARGUMENT),
            instruction(JUMP_ANY_BIT, 0, 1, NEW_NAMESPACES.cast_unsigned()),
            fail_with(libc::EPERM),
        ]);
    }
    program.push(instruction(RETURN, 0, 0, libc::SECCOMP_RET_ALLOW));
    program
}

fn fail_with(errno: i32) -> u64 {
    instruction(RETURN, 0, 0, libc::SECCOMP_RET_ERRNO | errno.cast_unsigned())
}

/// Encodes a `sock_filter`. The jumps skip so many instructions.
fn instruction(code: u32, if_true: u8, if_false: u8, value: u32) -> u64 {
    let code = u16::try_from(code).unwrap_or(u16::MAX);
    let [a, b] = code.to_ne_bytes();
    let [e, f, g, h] = value.to_ne_bytes();
    u64::from_ne_bytes([a, b, if_true, if_false, e, f, g, h])
}

fn number(call: libc::c_long) -> u32 {
    u32::try_from(call).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPERM: u32 = libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned();
    const ENOSYS: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned();
    const ALLOW: u32 = libc::SECCOMP_RET_ALLOW;

    /// Interprets a program for one call, as the kernel does.
    fn run(program: &[u64], architecture: u32, call: libc::c_long, first_argument: u32) -> u32 {
        let mut at = 0;
        let mut loaded = 0;
        loop {
            let [a, b, if_true, if_false, e, f, g, h] = program[at].to_ne_bytes();
            let value = u32::from_ne_bytes([e, f, g, h]);
            at += 1;
            let holds = match u32::from(u16::from_ne_bytes([a, b])) {
                LOAD => {
                    loaded = match value {
                        CALL_NUMBER => number(call),
                        ARCHITECTURE => architecture,
                        _ => first_argument,
                    };
                    continue;
                }
                RETURN => return value,
                JUMP_EQUAL => loaded == value,
                JUMP_AT_LEAST => loaded >= value,
                _ => loaded & value != 0,
            };
            at += usize::from(if holds { if_true } else { if_false });
        }
    }

    #[test]
    fn privileged_calls_fail_and_others_are_allowed() {
        let program = program(CapabilitySet::default_of_tasks());
        let run = |call, first_argument| run(&program, OUR_ARCHITECTURE, call, first_argument);
        for call in [libc::SYS_read, libc::SYS_execve, libc::SYS_socket, libc::SYS_kill, libc::SYS_chroot] {
            assert_eq!(run(call, u32::MAX), ALLOW, "{call}");
        }
        for call in [libc::SYS_mount, libc::SYS_ptrace, libc::SYS_bpf, libc::SYS_keyctl, libc::SYS_unshare] {
            assert_eq!(run(call, 0), EPERM, "{call}");
        }
        assert_eq!(run(libc::SYS_clone, 0x0100_0011), ALLOW, "a fork");
        assert_eq!(run(libc::SYS_clone, 0x1000_0011), EPERM, "a user namespace");
        assert_eq!(run(libc::SYS_clone3, 0), ENOSYS);
        assert_eq!(run(libc::SYS_mount + 0x4000_0000, 0), ENOSYS, "the x32 ABI");
    }

    #[test]
    fn a_32_bit_program_is_killed() {
        let program = program(CapabilitySet::ALL);
        assert_eq!(run(&program, 0x4000_0003, libc::SYS_read, 0), libc::SECCOMP_RET_KILL_PROCESS);
    }

    #[test]
    fn a_capability_allows_its_calls_only() {
        let run = |program: &[u64], call| run(program, OUR_ARCHITECTURE, call, u32::MAX);
        let tracing = program(Capability::CAP_SYS_PTRACE.into());
        assert_eq!((run(&tracing, libc::SYS_ptrace), run(&tracing, libc::SYS_mount)), (ALLOW, EPERM));
        let administrating = program(Capability::CAP_SYS_ADMIN.into());
        for call in [libc::SYS_mount, libc::SYS_clone3, libc::SYS_clone] {
            assert_eq!(run(&administrating, call), ALLOW);
        }
        assert_eq!(run(&program(CapabilitySet::ALL), libc::SYS_keyctl), EPERM);
    }
}
