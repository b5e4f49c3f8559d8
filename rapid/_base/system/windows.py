"""The calls of Windows that the standard library lacks. All raise OSError.

If the lock on a member's file is free, the member has ended. That rests on Microsoft's documentation:

- A lock of ``LockFileEx`` belongs to one handle, and ends at an unlock or some time after the handle is
  closed. So no reader frees it, and a late release only delays the recovery.
- Shared locks may overlap each other, but not another handle's exclusive lock. Readers test with a shared
  lock, and so do not mislead each other.
- Nobody else can read a locked byte, which may lie beyond the end of the file. The member locks one such
  byte.
- ``ExitProcess`` ends all threads before it closes handles, and after ``TerminateProcess`` no thread runs
  more code. So a free lock has no running owner.
- ``DeleteFile`` fails while a handle without ``FILE_SHARE_DELETE`` is open. The member keeps such a handle,
  so nobody hides its file.
"""

import ctypes
import os
import sys
from ctypes.wintypes import DWORD, HANDLE, LPCWSTR, LPVOID
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

assert sys.platform == "win32" or not TYPE_CHECKING

_GENERIC_READ, _GENERIC_WRITE = 0x80000000, 0x40000000
_SHARE_READ_WRITE_DELETE = 0x7
_CREATE_NEW, _OPEN_EXISTING = 1, 3
_ATTRIBUTE_NORMAL = 0x80
_FAIL_IMMEDIATELY, _EXCLUSIVE_LOCK = 0x1, 0x2
_ERROR_LOCK_VIOLATION = 33
_LOCKED_BYTE = 1 << 30
"""The offset of the locked byte, which all releases must share. It lies beyond the end of the file, because
other processes cannot read a locked byte.
"""


class _Overlapped(ctypes.Structure):
    _fields_ = (("internal", LPVOID * 2), ("offset", DWORD), ("offset_high", DWORD), ("event", HANDLE))


@cache
def _load_kernel() -> ctypes.WinDLL:
    kernel, position = ctypes.WinDLL("kernel32", use_last_error=True), ctypes.POINTER(_Overlapped)
    kernel.CreateFileW.argtypes = (LPCWSTR, DWORD, DWORD, LPVOID, DWORD, DWORD, HANDLE)
    kernel.CreateFileW.restype = HANDLE
    kernel.LockFileEx.argtypes = (HANDLE, DWORD, DWORD, DWORD, DWORD, position)
    kernel.UnlockFileEx.argtypes = (HANDLE, DWORD, DWORD, DWORD, position)
    return kernel


def open_shared(path: Path, *, create: bool) -> int:
    """Open a file that no child inherits. Unlike with ``os.open``, it can be renamed while it is open."""
    import msvcrt

    access, disposition = (_GENERIC_WRITE, _CREATE_NEW) if create else (_GENERIC_READ, _OPEN_EXISTING)
    handle = _load_kernel().CreateFileW(
        str(path), access, _SHARE_READ_WRITE_DELETE, None, disposition, _ATTRIBUTE_NORMAL, None
    )
    if handle == HANDLE(-1).value:
        error = ctypes.WinError(ctypes.get_last_error())
        error.filename = str(path)
        raise error
    return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)


def lock(descriptor: int, *, exclusive: bool) -> None:
    """Lock a file for this handle, or raise BlockingIOError. ``msvcrt.locking`` has no shared locks."""
    import msvcrt

    handle, flags = msvcrt.get_osfhandle(descriptor), _FAIL_IMMEDIATELY | _EXCLUSIVE_LOCK * exclusive
    if not _load_kernel().LockFileEx(handle, flags, 0, 1, 0, _Overlapped(offset=_LOCKED_BYTE)):
        error = ctypes.WinError(ctypes.get_last_error())
        raise BlockingIOError(error.strerror) if error.winerror == _ERROR_LOCK_VIOLATION else error


def unlock(descriptor: int) -> None:
    """Release the lock of this handle."""
    import msvcrt

    handle = msvcrt.get_osfhandle(descriptor)
    if not _load_kernel().UnlockFileEx(handle, 0, 1, 0, _Overlapped(offset=_LOCKED_BYTE)):
        raise ctypes.WinError(ctypes.get_last_error())


def is_wine() -> bool:
    """Return whether this process runs under Wine."""
    return hasattr(ctypes.WinDLL("ntdll"), "wine_get_version")
