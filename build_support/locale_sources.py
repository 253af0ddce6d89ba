"""Downloads glibc's sources of the locale `en_US.UTF-8`, for machines that lack them.

They are installed with the C libraries, and boreal/engines/locales.py compiles them.
"""

import io
import tarfile
import tempfile
from pathlib import Path

import pinned_downloads

VERSION = "2.36"
"""Later releases have the same sort order, in a notation that an older `localedef` cannot read."""
_SHA1 = "d034128a6116dcf9e76c92f898ec63f4f4e65786"
_SHA256 = "a543c02070d46ccaf866957efd13f10c924daa74c86a90a0254db09a92a708ee"
_TRANSLITERATIONS = (
    *("circle", "cjk_compat", "combining", "compat", "font"),
    *("fraction", "narrow", "neutral", "small", "wide"),
)
_FILES = (
    "charmaps/UTF-8",
    *(f"locales/{name}" for name in ("en_US", "en_GB", "i18n", "i18n_ctype")),
    *(f"locales/{name}" for name in ("iso14651_t1", "iso14651_t1_common")),
    *(f"locales/translit_{name}" for name in _TRANSLITERATIONS),
)
"""`en_US`, and all that it includes."""


def obtain(directory: Path) -> Path:
    """Return the directory of `charmaps` and `locales`, downloading it atomically if it is missing.

    Raises OSError if no address has it.
    """
    release = f"glibc-{VERSION}"
    home = directory / release
    if home.exists():
        return home
    urls = pinned_downloads.in_debian("glibc", VERSION, "xz"), pinned_downloads.in_snapshots(_SHA1)
    content = pinned_downloads.download(urls, _SHA256)
    missing = {f"{release}/localedata/{name}" for name in _FILES}
    with (
        tempfile.TemporaryDirectory(dir=directory) as scratch,
        tarfile.open(fileobj=io.BytesIO(content)) as archive,
    ):
        for member in archive:
            if member.name in missing:
                archive.extract(member, scratch, filter="data")
                missing.remove(member.name)
            if not missing:  # most of the archive follows
                break
        pinned_downloads.publish(Path(scratch, release, "localedata"), home)
    return home
