"""Two authorities."""

from pathlib import Path

import pytest

from tests.member.transport.authority import CertificateAuthority


@pytest.fixture
def authority(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority(tmp_path / "ours")


@pytest.fixture
def stranger(tmp_path: Path) -> CertificateAuthority:
    """Another authority."""
    return CertificateAuthority(tmp_path / "theirs", "another ca")
