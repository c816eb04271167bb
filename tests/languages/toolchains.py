"""Finds each language's compiler, or installs it, and puts it on this process's PATH.

Go and Node.js come from conda-forge and Zig from its makers' PyPI package, into caches that need no root. clang comes from Debian.
"""

import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or Path(__file__).resolve().parents[2] / "target").resolve()
# The TypeScript SDK builds its engine with this version of Zig, and installs it here. Sharing it saves 400 MB.
ZIG_VERSION = "0.17.1"
CACHES = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
ZIG_HOME = Path(os.environ.get("GRANARY_ENGINE_CACHE") or CACHES / "granary/quickjs").resolve() / f"zig-{ZIG_VERSION}"
CLANG_PACKAGES = ["clang", "lld", "make", "wasi-libc", "libclang-rt-dev-wasm32"]


class ToolchainError(Exception):
    """A compiler is missing and could not be installed."""


def provide(language: str) -> None:
    """Makes the build command of a language's templates work, or raises `ToolchainError`."""
    if language == "c":
        ensure("clang with wasi-libc", has_clang, install_clang)
    elif language == "zig":
        ensure("Zig 0.17", lambda: version("zig", "version")[:2] == (0, 17), install_zig)
    elif language == "go":
        ensure("Go 1.24", lambda: version("go", "env", "GOVERSION") >= (1, 24), lambda: from_conda("go-nocgo=1.26.3"))
    elif language in ("assemblyscript", "typescript"):
        ensure("Node.js 26 with npm", has_node, lambda: from_conda("nodejs=26"))
        os.environ.setdefault("npm_config_prefer_offline", "true")
    else:
        raise ToolchainError(f"no toolchain is known for `{language}`")


def ensure(what: str, works: Callable[[], bool], install: Callable[[], None]) -> None:
    if works():
        return
    try:
        with installing():
            install()
    except (OSError, subprocess.CalledProcessError) as error:
        raise ToolchainError(f"cannot install {what}: {error}. Install it yourself and put it on the PATH") from error
    if not works():
        raise ToolchainError(f"{what} was installed, but does not work")


@contextmanager
def installing() -> Iterator[None]:
    """Keeps concurrent runs from installing into the same directory."""
    (TARGET / "toolchains").mkdir(parents=True, exist_ok=True)
    with open(TARGET / "toolchains/lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def version(*command: str) -> tuple[int, ...]:
    """The major and minor version that a command prints, or `()` if it is missing or fails."""
    if not shutil.which(command[0]):
        return ()
    printed = subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip().lstrip("gov")
    return tuple(int(part) for part in printed.split(".")[:2] if part.isdigit())


def has_node() -> bool:
    return version("node", "--version") >= (26,) and shutil.which("npm") is not None


def has_clang() -> bool:
    """Links a program, because the linker, libc and the compiler's runtime are separate packages."""
    if not (shutil.which("clang") and shutil.which("make")):
        return False
    with tempfile.TemporaryDirectory() as scratch:
        command = ["clang", "--target=wasm32-wasi", "-x", "c", "-", "-o", f"{scratch}/probe.wasm"]
        source = b"#include <stdio.h>\nint main(void) { return 0; }\n"
        return subprocess.run(command, input=source, capture_output=True, check=False).returncode == 0


def install_clang() -> None:
    print(f"installing {', '.join(CLANG_PACKAGES)} with apt-get", flush=True)
    sudo = [] if os.geteuid() == 0 else ["sudo"]
    apt = [*sudo, "env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-qq", "-o", "DPkg::Lock::Timeout=300"]
    subprocess.run([*apt, "update"], check=True)
    subprocess.run([*apt, "install", "-y", "--no-install-recommends", *CLANG_PACKAGES], check=True)


def install_zig() -> None:
    if not ZIG_HOME.exists():
        print(f"installing Zig {ZIG_VERSION} into {ZIG_HOME}", flush=True)
        ZIG_HOME.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=ZIG_HOME.parent) as scratch:
            pip = [sys.executable, "-m", "pip", "install", "--quiet", "--only-binary=:all:", "--no-deps", "--no-compile"]
            subprocess.run([*pip, "--target", f"{scratch}/zig", f"ziglang=={ZIG_VERSION}"], check=True)
            # The engine's build does not take our lock, and may have installed it meanwhile.
            if not ZIG_HOME.exists():
                Path(scratch, "zig").rename(ZIG_HOME)
    prepend(ZIG_HOME / "ziglang")


def from_conda(package: str) -> None:
    prefix = TARGET / "toolchains" / package.replace("=", "-")
    # A prefix cannot be renamed into place, so a marker tells a finished installation from an interrupted one.
    if not (prefix / "installed").exists():
        print(f"installing {package} into {prefix}", flush=True)
        if prefix.exists():
            shutil.rmtree(prefix)
        create = ["micromamba", "create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]
        subprocess.run([*create, "--prefix", str(prefix), package], check=True)
        (prefix / "installed").touch()
    prepend(prefix / "bin")


def prepend(directory: Path) -> None:
    os.environ["PATH"] = f"{directory}{os.pathsep}{os.environ['PATH']}"
