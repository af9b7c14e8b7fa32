#!/usr/bin/env bash
# usage: packages/release/emulate.sh ROOT PROGRAM [ARGUMENT…]
#
# Runs an aarch64 or 32-bit ARM program under qemu-user, with the libraries of ROOT. The demo starts its nodes as
# processes, so the kernel has to know the emulator. It is registered in a user namespace (Linux 6.7 or later), not for
# the whole machine.
set -euo pipefail
export QEMU_LD_PREFIX=$1
shift

emulate() {
  mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc
  # An ELF header names its processor at byte 18.
  printf '%s' ":aarch64:M:18:\\xb7\\x00::$(command -v qemu-aarch64):" >/proc/sys/fs/binfmt_misc/register
  printf '%s' ":arm:M:18:\\x28\\x00::$(command -v qemu-arm):" >/proc/sys/fs/binfmt_misc/register
  exec "$@"
}
export -f emulate
exec unshare --map-root-user --mount bash -ec 'emulate "$@"' - "$@"
