"""The system calls that the default seccomp profile allows every container, whatever their arguments.

They act only on what the container's namespaces, cgroup and credentials confine. An OCI runtime skips a name that the
architecture or its libseccomp does not have.
"""

_BY_PURPOSE = {
    "descriptors": """
        open openat openat2 creat close close_range dup dup2 dup3 fcntl flock ioctl pipe pipe2 name_to_handle_at
    """,
    "reading and writing": """
        read readv pread64 preadv preadv2 readahead write writev pwrite64 pwritev pwritev2 lseek
        sendfile splice tee vmsplice copy_file_range truncate ftruncate fallocate fadvise64 cachestat
        sync syncfs fsync fdatasync sync_file_range sync_file_range2
        io_setup io_submit io_getevents io_pgetevents io_cancel io_destroy
    """,
    "directories": """
        getcwd chdir fchdir chroot getdents getdents64 mkdir mkdirat rmdir mknod mknodat
        link linkat symlink symlinkat readlink readlinkat unlink unlinkat rename renameat renameat2
    """,
    "file attributes": """
        stat lstat fstat newfstatat statx statfs fstatfs statmount listmount access faccessat faccessat2
        umask chmod fchmod fchmodat fchmodat2 chown lchown fchown fchownat utime utimes futimesat utimensat
        getxattr lgetxattr fgetxattr getxattrat setxattr lsetxattr fsetxattr setxattrat
        listxattr llistxattr flistxattr listxattrat removexattr lremovexattr fremovexattr removexattrat
    """,
    "waiting for events": """
        select pselect6 poll ppoll epoll_create epoll_create1 epoll_ctl epoll_wait epoll_pwait epoll_pwait2
        eventfd eventfd2 inotify_init inotify_init1 inotify_add_watch inotify_rm_watch fanotify_mark
    """,
    "memory": """
        brk mmap munmap mremap mprotect mseal msync madvise mincore remap_file_pages map_shadow_stack
        mlock mlock2 mlockall munlock munlockall memfd_create memfd_secret pkey_alloc pkey_mprotect pkey_free
    """,
    "processes": """
        fork vfork execve execveat exit exit_group wait4 waitid pidfd_open process_mrelease prctl
        getpid getppid getpgid getpgrp setpgid getsid setsid getrlimit setrlimit prlimit64 getrusage times
    """,
    "threads": """
        gettid set_tid_address get_robust_list set_robust_list rseq membarrier
        futex futex_wait futex_waitv futex_wake futex_requeue
    """,
    "scheduling": """
        getcpu getpriority setpriority ioprio_get ioprio_set sched_yield sched_getaffinity sched_setaffinity
        sched_getattr sched_setattr sched_getparam sched_setparam sched_getscheduler sched_setscheduler
        sched_get_priority_min sched_get_priority_max sched_rr_get_interval
    """,
    "signals": """
        kill tkill tgkill pidfd_send_signal rt_sigqueueinfo rt_tgsigqueueinfo rt_sigaction rt_sigprocmask
        rt_sigpending rt_sigsuspend rt_sigtimedwait rt_sigreturn sigaltstack signalfd signalfd4 pause restart_syscall
    """,
    "credentials": """
        getuid geteuid getresuid setuid setreuid setresuid setfsuid capget capset
        getgid getegid getresgid setgid setregid setresgid setfsgid getgroups setgroups
    """,
    "confining oneself": """
        seccomp landlock_create_ruleset landlock_add_rule landlock_restrict_self
        lsm_list_modules lsm_get_self_attr lsm_set_self_attr
    """,
    "debugging": "ptrace process_vm_readv process_vm_writev uprobe uretprobe",
    "clocks and timers": """
        time gettimeofday clock_gettime clock_getres adjtimex clock_adjtime nanosleep clock_nanosleep
        alarm getitimer setitimer timer_create timer_settime timer_gettime timer_getoverrun timer_delete
        timerfd_create timerfd_settime timerfd_gettime
    """,
    "sockets": """
        socketpair bind listen accept accept4 connect shutdown getsockname getpeername getsockopt setsockopt
        send sendto sendmsg sendmmsg recv recvfrom recvmsg recvmmsg
    """,
    "System V and POSIX IPC": """
        shmget shmat shmdt shmctl semget semop semtimedop semctl msgget msgsnd msgrcv msgctl
        mq_open mq_timedsend mq_timedreceive mq_notify mq_getsetattr mq_unlink
    """,
    "the system": "uname sysinfo getrandom",
    "32-bit programs": """
        socketcall ipc mmap2 _llseek _newselect waitpid ugetrlimit sigaction sigprocmask sigreturn
        fcntl64 stat64 lstat64 fstat64 fstatat64 statfs64 fstatfs64 truncate64 ftruncate64 sendfile64 fadvise64_64
        chown32 lchown32 fchown32 getuid32 geteuid32 getresuid32 setuid32 setreuid32 setresuid32 setfsuid32
        getgid32 getegid32 getresgid32 setgid32 setregid32 setresgid32 setfsgid32 getgroups32 setgroups32
        clock_gettime64 clock_getres_time64 clock_adjtime64 clock_nanosleep_time64 utimensat_time64 futex_time64
        timer_settime64 timer_gettime64 timerfd_settime64 timerfd_gettime64 pselect6_time64 ppoll_time64
        io_pgetevents_time64 recvmmsg_time64 rt_sigtimedwait_time64 sched_rr_get_interval_time64
        semtimedop_time64 mq_timedsend_time64 mq_timedreceive_time64
    """,
    "x86": "arch_prctl modify_ldt get_thread_area set_thread_area",
    "Arm": "set_tls cacheflush breakpoint arm_fadvise64_64 arm_sync_file_range",
    "RISC-V and POWER": "riscv_flush_icache riscv_hwprobe swapcontext",
}

UNRESTRICTED = frozenset(name for names in _BY_PURPOSE.values() for name in names.split())
