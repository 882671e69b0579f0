//! The systems for which a release has a program, and the names that different tools have for them.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use crate::Failure;

/// The programs for Linux run with glibc 2.28, as in Debian 10 and RHEL 8.
pub(super) const GLIBC_MINOR: u32 = 28;
/// The program for macOS runs on this major version, the first for ARM64.
pub(super) const MACOS_MAJOR: u32 = 11;

/// An operating system with a processor architecture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Platform {
    LinuxX86_64,
    LinuxArm64,
    MacosArm64,
}

impl Platform {
    pub(crate) const ALL: [Self; 3] = [Self::LinuxX86_64, Self::LinuxArm64, Self::MacosArm64];

    /// Returns the name in `--platforms` and in the name of the archive.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::LinuxX86_64 => "x86_64-linux",
            Self::LinuxArm64 => "aarch64-linux",
            Self::MacosArm64 => "aarch64-macos",
        }
    }

    pub(crate) fn rust_target(self) -> &'static str {
        match self {
            Self::LinuxX86_64 => "x86_64-unknown-linux-gnu",
            Self::LinuxArm64 => "aarch64-unknown-linux-gnu",
            Self::MacosArm64 => "aarch64-apple-darwin",
        }
    }

    /// Returns how the tag of a wheel ends.
    pub(super) fn wheel_machine(self) -> &'static str {
        match self {
            Self::LinuxX86_64 => "x86_64",
            Self::LinuxArm64 => "aarch64",
            Self::MacosArm64 => "arm64",
        }
    }

    /// Returns the name that Debian and Docker have for the architecture, if the system is Linux.
    pub(crate) fn debian_machine(self) -> Option<&'static str> {
        match self {
            Self::LinuxX86_64 => Some("amd64"),
            Self::LinuxArm64 => Some("arm64"),
            Self::MacosArm64 => None,
        }
    }

    pub(super) fn is_linux(self) -> bool {
        self != Self::MacosArm64
    }

    fn named(name: &str) -> Result<Self, Failure> {
        let found = Self::ALL.into_iter().find(|platform| platform.name() == name);
        let all = Self::ALL.map(Self::name).join(", ");
        found.ok_or_else(|| format!("there is no platform `{name}`; the platforms are {all}"))
    }

    pub(crate) fn host() -> Result<Self, Failure> {
        Self::named(&format!("{}-{}", std::env::consts::ARCH, std::env::consts::OS))
    }

    /// Reads names with commas between them. Without names, it returns all platforms that this one can build.
    pub(super) fn choose(self, names: Option<&str>) -> Result<Vec<Self>, Failure> {
        let mut possible = Self::ALL.to_vec();
        possible.retain(|platform| platform.is_linux() == self.is_linux());
        let Some(names) = names else {
            return Ok(possible);
        };
        let named = names.split(',').map(Self::named).collect::<Result<Vec<_>, _>>()?;
        if let Some(other) = named.iter().find(|platform| !possible.contains(platform)) {
            return Err(format!("{} cannot be built on {}", other.name(), self.name()));
        }
        possible.retain(|platform| named.contains(platform));
        Ok(possible)
    }

    /// Returns the platform that a program was compiled for.
    pub(super) fn of_program(program: &Path) -> Result<Self, Failure> {
        let mut header = Vec::new();
        File::open(program)
            .and_then(|file| file.take(20).read_to_end(&mut header))
            .map_err(|error| format!("cannot read {}: {error}", program.display()))?;
        let all = Self::ALL.map(Self::name).join(", ");
        Self::of_header(&header)
            .ok_or_else(|| format!("{} is not a program for one of {all}", program.display()))
    }

    fn of_header(header: &[u8]) -> Option<Self> {
        // The magic number of ELF is followed by "64 bits, little-endian", and that of Mach-O by the type of processor.
        match (header.starts_with(b"\x7fELF\x02\x01"), header.get(18..20)) {
            (true, Some([0x3e, 0])) => Some(Self::LinuxX86_64),
            (true, Some([0xb7, 0])) => Some(Self::LinuxArm64),
            _ => header
                .starts_with(b"\xcf\xfa\xed\xfe\x0c\0\0\x01")
                .then_some(Self::MacosArm64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Platform::{LinuxArm64, LinuxX86_64, MacosArm64};
    use super::*;

    #[test]
    fn a_system_builds_its_own_platforms_once_each() {
        assert_eq!(LinuxArm64.choose(None).unwrap(), [LinuxX86_64, LinuxArm64]);
        assert_eq!(MacosArm64.choose(None).unwrap(), [MacosArm64]);
        let choose = |names| LinuxX86_64.choose(Some(names));
        assert_eq!(choose("aarch64-linux,aarch64-linux").unwrap(), [LinuxArm64]);
        assert!(
            choose("aarch64-macos")
                .unwrap_err()
                .contains("cannot be built on x86_64-linux")
        );
        assert!(choose("").unwrap_err().contains("the platforms are"));
    }

    #[test]
    fn the_header_of_a_program_tells_its_platform() {
        assert_eq!(
            Platform::of_program(&std::env::current_exe().unwrap()),
            Platform::host()
        );
        let elf = |machine: u8| [b"\x7fELF\x02\x01".as_slice(), &[0; 12], &[machine, 0]].concat();
        assert_eq!(Platform::of_header(&elf(183)), Some(LinuxArm64));
        assert_eq!(Platform::of_header(&elf(243)), None);
        assert_eq!(
            Platform::of_header(&[0xcf, 0xfa, 0xed, 0xfe, 12, 0, 0, 1]),
            Some(MacosArm64)
        );
        assert_eq!(Platform::of_header(b"#!/bin/sh\n"), None);
    }
}
