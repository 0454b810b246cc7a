"""Finds the files of the repository, and those that a change touches."""

import subprocess

from table import ROOT, InputError


def output(*command: str) -> str:
    done = subprocess.run(command, cwd=ROOT, capture_output=True, encoding="utf-8", errors="backslashreplace", check=False)
    if done.returncode:
        raise InputError(f"`{' '.join(command)}` failed: {done.stderr.strip()}")
    return done.stdout


def paths(command: str, *arguments: str) -> set[str]:
    return set(output("git", command, "-z", *arguments).split("\0")) - {""}


def tracked_files() -> set[str]:
    return paths("ls-files") - paths("ls-files", "--deleted")


def untracked_files() -> set[str]:
    return paths("ls-files", "--others", "--exclude-standard")


def commit_of(revision: str) -> str | None:
    try:
        return output("git", "rev-parse", "--verify", "--end-of-options", f"{revision}^{{commit}}").strip()
    except InputError:
        return None


def default_revision() -> str:
    """The branch on which the change will land. Without such a branch, no commit since the last release is known to be tested."""
    own = output("git", "rev-parse", "--abbrev-ref", "HEAD").strip()
    for branch in ("origin/HEAD", "origin/main", "main"):
        if branch != own and commit_of(branch):
            return branch
    return last_release()


def last_release() -> str:
    return output("bash", "-c", "source tests/harness/releases.sh && last_release").strip()


def base_of(revision: str) -> str:
    """The last commit that HEAD shares with a revision or a release."""
    try:
        commit = commit_of(revision) or output("bash", "-c", 'source tests/harness/releases.sh && commit_of "$0"', revision).strip()
    except InputError as error:
        raise InputError(f"{revision!r} is neither a commit of this clone nor a release in CHANGELOG.md") from error
    try:
        return output("git", "merge-base", commit, "HEAD").strip()
    except InputError as error:
        raise InputError(f"{revision!r} and HEAD have no common commit; a shallow clone needs git fetch --unshallow") from error


def changed_files(base: str) -> set[str]:
    """Committed, staged, unstaged and untracked changes. A renamed file counts under both names."""
    differences = ("--name-only", "--no-renames", base, "--")
    return paths("diff", *differences) | paths("diff", "--cached", *differences) | untracked_files()
