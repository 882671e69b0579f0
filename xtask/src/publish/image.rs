//! The container image. Each architecture builds its own from the program of its archive, and one tag then names both.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;

use super::Remote;
use crate::dist::{self, Platform};
use crate::files::{self, Staging};
use crate::{Failure, VERSION, notices, shell};

/// Where the stage `build` of the Dockerfile leaves the program.
const BUILT: &str = "src/target/release";
/// What Docker and Helm say if a registry lacks a tag. Some registries deny access to a name that does not exist yet.
const ABSENT: [&str; 5] = [
    "manifest unknown",
    "no such manifest",
    "name unknown",
    ": not found",
    "denied",
];

/// The name of an image, with its registry and without a tag.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Image(pub(super) String);

impl FromStr for Image {
    type Err = ();

    /// Converts the name to lower case, which registries require and GitHub does not.
    fn from_str(text: &str) -> Result<Self, ()> {
        let is_name = |part: &str| {
            !part.is_empty()
                && part
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        };
        let (registry, path) = text.split_once('/').ok_or(())?;
        // Docker takes any other first part for a user of Docker Hub.
        let is_valid =
            registry.contains(['.', ':']) && registry.split(':').chain(path.split('/')).all(is_name);
        is_valid.then(|| Self(text.to_ascii_lowercase())).ok_or(())
    }
}

/// Interprets the outcome of a request for a tag. Any other failure must not lead to overwriting it.
pub(super) fn is_published(answer: Result<String, Failure>) -> Result<bool, Failure> {
    match answer {
        Ok(_) => Ok(true),
        Err(failure) if ABSENT.iter().any(|words| failure.contains(words)) => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// Builds the image for this machine, runs it once, and saves it in `images`.
pub(super) fn pack(files: &Path, images: &Path) -> Result<(), Failure> {
    let host = Platform::host()?;
    let machine = host.debian_machine().ok_or("the image is built on Linux")?;
    let staging = Staging::inside(images)?;
    let (contents, context) = (staging.path().join("contents"), staging.path().join("context"));
    files::make_directory(&contents)?;
    let mut tar = Command::new("tar");
    tar.args(["--strip-components=1", "-xzf"])
        .arg(files.join(dist::archive_name(host)));
    shell::run(tar.arg("-C").arg(&contents))?;
    files::copy(
        &contents.join("bin/concord"),
        &context.join(BUILT).join("concord"),
    )?;
    for licence in ["LICENSE-APACHE", "LICENSE-MIT", notices::FILE] {
        files::copy(&contents.join(licence), &context.join("src").join(licence))?;
    }

    let local = local_name(machine);
    let dockerfile = files::read(&shell::root().join("deploy/docker/Dockerfile"))?;
    files::write(&context.join("Dockerfile"), &without_compiler(&dockerfile)?)?;
    shell::run(docker(&["build", "--tag", &local]).arg(context))?;
    shell::run(&mut docker(&[
        "run",
        "--rm",
        "--network=none",
        &local,
        "--version",
    ]))?;
    // Docker renames the file when it is complete.
    shell::run(docker(&["save", &local, "--output"]).arg(saved(images, machine)))
}

/// Replaces the stage that compiles with one that has the files of the context.
fn without_compiler(dockerfile: &str) -> Result<String, Failure> {
    let (_, last) = dockerfile
        .rsplit_once("\nFROM ")
        .ok_or("the Dockerfile has no last stage")?;
    Ok(format!("FROM scratch AS build\nCOPY . /\nFROM {last}"))
}

/// Pushes the saved images, and then the tags that name both.
pub(super) fn publish(Image(name): &Image, images: &Path, remote: Remote) -> Result<(), Failure> {
    let tagged = format!("{name}:{VERSION}");
    if is_published(remote(&mut docker(&["buildx", "imagetools", "inspect", &tagged])))? {
        shell::say(&format!("{tagged} is already published"));
        return Ok(());
    }
    let mut singles = Vec::new();
    for machine in Platform::ALL.into_iter().filter_map(Platform::debian_machine) {
        let single = format!("{tagged}-{machine}");
        remote(docker(&["load", "--input"]).arg(saved(images, machine)))?;
        remote(&mut docker(&["tag", &local_name(machine), &single]))?;
        remote(&mut docker(&["push", &single]))?;
        singles.push(single);
    }
    // The version comes last, because a second attempt does nothing if that tag exists.
    for tag in [format!("{name}:latest"), tagged] {
        remote(docker(&["buildx", "imagetools", "create", "--tag", &tag]).args(&singles))?;
    }
    Ok(())
}

fn local_name(machine: &str) -> String {
    format!("concord-release:{VERSION}-{machine}")
}

fn saved(images: &Path, machine: &str) -> PathBuf {
    images.join(format!("{machine}.tar"))
}

fn docker(arguments: &[&str]) -> Command {
    let mut command = Command::new("docker");
    command.args(arguments);
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::publish::fake;

    /// Publishes to a registry with these tags, over a connection that breaks after so many calls.
    fn attempt(tags: &mut Vec<String>, mut calls: usize) -> Result<(), Failure> {
        publish(
            &Image("registry.invalid/a".into()),
            Path::new("images"),
            &mut |command| {
                calls = calls.checked_sub(1).ok_or("502 Bad Gateway")?;
                let has = |tag: &str| tags.iter().any(|known| known == tag);
                match fake::words(command)[..] {
                    [_, _, "inspect", tag] if !has(tag) => return Err(format!("ERROR: {tag}: not found")),
                    ["push", tag] => tags.push(tag.into()),
                    [_, _, "create", "--tag", tag, one, other] => {
                        assert!(!has(tag) || tag.ends_with(":latest"));
                        assert!(has(one) && has(other) && one != other);
                        tags.push(tag.into());
                    }
                    _ => {}
                }
                Ok(String::new())
            },
        )
    }

    #[test]
    fn the_version_gets_its_tag_once_and_only_with_both_architectures() {
        let version = format!("registry.invalid/a:{VERSION}");
        for calls in 0..9 {
            let mut tags = Vec::new();
            assert!(attempt(&mut tags, calls).is_err() && !tags.contains(&version));
            attempt(&mut tags, usize::MAX).unwrap();
            assert!(tags.contains(&version));
            assert!(tags.contains(&"registry.invalid/a:latest".to_owned()));
            attempt(&mut tags, 1).unwrap();
        }
    }

    #[test]
    fn a_failure_of_the_registry_does_not_mean_that_a_tag_is_free() {
        assert!(is_published(Err("503 Service Unavailable".into())).is_err());
        assert_eq!(is_published(Err("manifest unknown".into())), Ok(false));
    }

    #[test]
    fn an_image_names_its_registry_and_no_tag() {
        assert_eq!(
            "registry.invalid/Owner/Name".parse(),
            Ok(Image("registry.invalid/owner/name".into()))
        );
        for text in [
            "",
            "name",
            "owner/name",
            "registry.invalid/",
            "registry.invalid/a:1",
            "registry.invalid/a b",
        ] {
            assert!(text.parse::<Image>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_dockerfile_takes_the_program_from_the_replaced_stage() {
        let copy = format!("COPY --from=build /{BUILT}/concord ");
        let dockerfile = without_compiler(include_str!("../../../deploy/docker/Dockerfile")).unwrap();
        assert!(dockerfile.contains(&copy) && !dockerfile.contains("cargo build"));
        assert!(dockerfile.contains("COPY --from=build /src/LICENSE-* "));
    }
}
