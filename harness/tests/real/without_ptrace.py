"""Runs its arguments under a seccomp filter that makes ptrace fail with EPERM, on x86-64."""

import ctypes
import errno
import os
import struct
import sys

LOAD_WORD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
SYS_PTRACE = 101
FAIL, ALLOW = 0x0005_0000, 0x7FFF_0000
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2

PROGRAM = [
    (LOAD_WORD, 0, 0, 0),
    (JUMP_IF_EQUAL, 1, 0, SYS_PTRACE),
    (RETURN, 0, 0, ALLOW),
    (RETURN, 0, 0, FAIL | errno.EPERM),
]

code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *line) for line in PROGRAM))
header = struct.pack("HP", len(PROGRAM), ctypes.addressof(code))
prctl = ctypes.CDLL(None).prctl
if prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, header):
    sys.exit("cannot install the filter")
os.execvp(sys.argv[1], sys.argv[1:])
