//! The two wheels: the Python package, and the program.
//!
//! maturin cannot pack a program that is already compiled. So it writes the metadata, `wheel` packs it with the program,
//! and `auditwheel` determines the tag.

use std::path::Path;
use std::process::Command;

use serde::Deserialize;

use super::platform::{MACOS_MAJOR, Platform};
use crate::files::{self, Staging};
use crate::python::module;
use crate::{Failure, VERSION, shell};

/// The report of `auditwheel show`.
#[derive(Deserialize)]
struct Audit {
    overall_tag: String,
}

pub(crate) fn package_name() -> String {
    format!("concord_kv-{VERSION}-py3-none-any.whl")
}

/// Returns whether this is the name of the program's wheel for a platform.
pub(crate) fn is_of_program(name: &str, platform: Platform) -> bool {
    let system = if platform.is_linux() {
        "manylinux"
    } else {
        "macosx"
    };
    name.starts_with(&format!("concord_server-{VERSION}-py3-none-{system}_"))
        && name.ends_with(&format!("_{}.whl", platform.wheel_machine()))
}

/// Writes the wheel of the Python package into `output`.
pub(super) fn pack_package(tools: &Path, output: &Path) -> Result<(), Failure> {
    let mut pip = module(tools, "pip");
    pip.args([
        "wheel",
        "--quiet",
        "--disable-pip-version-check",
        "--no-deps",
        "--no-build-isolation",
    ]);
    shell::run(pip.arg("--wheel-dir").arg(output).arg("."))
}

/// Writes the wheel of a program into `output`. For Linux, it returns the minor version of the oldest glibc that suffices.
pub(super) fn pack_program(
    tools: &Path,
    program: &Path,
    platform: Platform,
    output: &Path,
) -> Result<Option<u32>, Failure> {
    let staging = Staging::inside(output)?;
    let (name, contents) = (
        format!("concord_server-{VERSION}"),
        staging.path().join("contents"),
    );
    let script = contents.join(format!("{name}.data/scripts/concord"));
    files::copy(program, &script)?;
    files::executable(&script)?;
    // The same metadata as in an installation from the source.
    let mut maturin = Command::new(tools.join("maturin"));
    maturin.current_dir(shell::root().join("crates/concord-server"));
    shell::output(
        maturin
            .args(["pep517", "write-dist-info", "--metadata-directory"])
            .arg(&contents),
    )?;

    let pack = |tag: &str, to: &Path| {
        let description =
            format!("Wheel-Version: 1.0\nGenerator: xtask\nRoot-Is-Purelib: false\nTag: py3-none-{tag}\n");
        files::write(&contents.join(format!("{name}.dist-info/WHEEL")), &description)?;
        shell::output(
            module(tools, "wheel")
                .args(["pack", "--dest-dir"])
                .arg(to)
                .arg(&contents),
        )?;
        Ok::<_, Failure>(to.join(format!("{name}-py3-none-{tag}.whl")))
    };
    let machine = platform.wheel_machine();
    if !platform.is_linux() {
        return pack(&format!("macosx_{MACOS_MAJOR}_0_{machine}"), output).map(|_| None);
    }
    let unaudited = pack(&format!("linux_{machine}"), staging.path())?;
    let report = shell::output(
        module(tools, "auditwheel")
            .args(["show", "--json"])
            .arg(unaudited),
    )?;
    let (tag, glibc_minor) = read_audit(&report)?;
    pack(&tag, output).map(|_| Some(glibc_minor))
}

/// Returns the tag, and the minor version of glibc in it.
fn read_audit(report: &str) -> Result<(String, u32), Failure> {
    let Audit { overall_tag } =
        serde_json::from_str(report).map_err(|error| format!("auditwheel: {error}"))?;
    let minor = overall_tag
        .strip_prefix("manylinux_2_")
        .and_then(|rest| rest.split('_').next()?.parse().ok());
    match minor {
        Some(minor) => Ok((overall_tag, minor)),
        None => Err(format!(
            "the wheel needs a program that uses only glibc, but auditwheel reports {report}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wheel_gets_the_tag_that_auditwheel_finds() {
        let audit = |tag| {
            read_audit(&format!(
                r#"{{"overall_tag": "{tag}", "sym_tag": "manylinux_2_5_x86_64"}}"#
            ))
        };
        assert_eq!(
            audit("manylinux_2_34_x86_64"),
            Ok(("manylinux_2_34_x86_64".into(), 34))
        );
        assert!(audit("linux_x86_64").unwrap_err().contains("only glibc"));
        assert!(audit("musllinux_1_2_x86_64").is_err());
        assert!(read_audit("{}").is_err());
    }

    #[test]
    fn a_wheel_of_the_program_belongs_to_one_platform() {
        let tags = [
            "manylinux_2_28_x86_64",
            "manylinux_2_17_aarch64",
            "macosx_11_0_arm64",
        ];
        for (tag, owner) in tags.into_iter().zip(Platform::ALL) {
            let name = format!("concord_server-{VERSION}-py3-none-{tag}.whl");
            for platform in Platform::ALL {
                assert_eq!(is_of_program(&name, platform), platform == owner, "{name}");
                assert!(!is_of_program(&name.replace(VERSION, "0.0.1"), platform));
            }
        }
    }
}
