//! `publish`: the steps of the release workflow. `docs/internals/releasing.md` has their order.
//!
//! Each step that uploads first checks the tag and the address of the repository. It skips what an earlier attempt has
//! published. The caller logs in to the registries.
//!
//! PyPI and the site have no step here, because the actions of their hosts upload them.

mod assets;
mod chart;
mod crates;
#[cfg(test)]
mod fake;
mod github;
mod image;
mod pages;
mod repository;
mod version;

use std::process::Command;

use self::image::Image;
use crate::args::Args;
use crate::{Failure, dist, shell};

/// Runs a command that reaches a registry, and returns what it printed. Tests put a fake in its stead.
type Remote<'a> = &'a mut dyn FnMut(&mut Command) -> Result<String, Failure>;

const STEPS: [&str; 7] = [
    "check",
    "pack-image",
    "collect",
    "crates",
    "image",
    "chart",
    "github",
];

/// The `publish` command.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    if args.subcommand(&["prepare"]).is_some() {
        return prepare(args);
    }
    let step = args
        .subcommand(&STEPS)
        .ok_or_else(|| format!("name one of the steps prepare, {}", STEPS.join(", ")))?;
    let tag: Option<String> = args.value("--tag")?;
    let image: Option<Image> = args.value("--image")?;
    args.finish()?;
    let image = || {
        image
            .as_ref()
            .ok_or_else(|| format!("`{step}` needs --image REGISTRY/NAME"))
    };
    let release = || {
        let tag = tag.as_deref().ok_or_else(|| format!("`{step}` needs --tag"))?;
        let release = version::check(tag, &shell::root())?;
        repository::check(&shell::root()).map(|()| release)
    };
    let (files, images) = (dist::directory(), dist::directory().with_file_name("images"));
    let remote = &mut shell::output_shown;
    match step.as_str() {
        "check" => release().map(drop),
        "pack-image" => image::pack(&files, &images),
        "collect" => chart::pack(image()?, &files).and_then(|()| assets::seal(&files)),
        "crates" => release().and_then(|_| crates::publish_all(remote)),
        "image" => release().and_then(|_| image::publish(image()?, &images, remote)),
        "chart" => release().and_then(|_| chart::publish(image()?, &files, remote)),
        "github" => github::publish(&release()?, &files, remote),
        other => unreachable!("the step {other} has no code"),
    }
}

/// The step of the owner before the first release. It changes only the checkout.
fn prepare(mut args: Args) -> Result<(), Failure> {
    let address: Option<String> = args.value("--repository")?;
    let keeps_pages = args.flag("--keep-pages");
    args.finish()?;
    repository::set(
        &shell::root(),
        &address.ok_or("`prepare` needs --repository URL")?,
    )?;
    if !keeps_pages {
        pages::switch(&shell::root())?;
    }
    shell::say("Review the changes with `git diff`, and commit them.");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKFLOW: &str = include_str!("../../.github/workflows/release.yml");

    /// Returns the name and the text of each job.
    fn jobs() -> Vec<(&'static str, &'static str)> {
        let jobs = WORKFLOW.split_once("\njobs:\n").unwrap().1.split("\n\n");
        jobs.map(|text| {
            (
                text.lines()
                    .find_map(|line| line.trim().strip_suffix(':'))
                    .unwrap(),
                text,
            )
        })
        .collect()
    }

    #[test]
    fn no_step_uploads_without_the_tag_of_this_version() {
        for step in ["check", "crates", "image", "chart", "github"] {
            assert!(
                run(Args::of(&[step])).unwrap_err().contains("needs --tag"),
                "{step}"
            );
        }
        assert!(
            run(Args::of(&["check", "--tag", "v0.0.1"]))
                .unwrap_err()
                .contains("the tag must be")
        );
        assert!(
            run(Args::of(&["all"]))
                .unwrap_err()
                .contains("name one of the steps")
        );
    }

    #[test]
    fn the_right_tag_passes_only_with_the_address_of_the_repository() {
        let tag = format!("v{}", crate::VERSION);
        assert_eq!(
            run(Args::of(&["check", "--tag", &tag])),
            repository::check(&shell::root())
        );
    }

    #[test]
    fn each_job_that_can_publish_is_off_by_default_and_waits_for_all_others() {
        let (publishing, checking): (Vec<_>, Vec<_>) =
            jobs().into_iter().partition(|(_, text)| text.contains(": write"));
        let needs = |text: &'static str| text.lines().find(|line| line.contains("needs:")).unwrap();
        assert_eq!(publishing.len(), 6);
        for (name, text) in publishing {
            let condition = format!(
                "if: github.ref_type == 'tag' && vars.PUBLISH_{} == 'true'\n",
                name.to_uppercase()
            );
            assert!(
                text.contains(&condition) && needs(text).contains("collect"),
                "{name}"
            );
        }
        let ((last, collect), others) = checking.split_last().unwrap();
        assert_eq!(*last, "collect");
        for (name, _) in others {
            assert!(needs(collect).contains(name), "{name}");
        }
        for bypass in ["continue-on-error", "always()", "cancelled()", "failure()"] {
            assert!(!WORKFLOW.contains(bypass), "{bypass}");
        }
    }

    #[test]
    fn the_workflow_has_every_step_and_platform_and_the_manual_every_job() {
        for step in STEPS {
            assert!(
                WORKFLOW.contains(&format!("cargo xtask publish {step}")),
                "{step}"
            );
        }
        for platform in dist::Platform::ALL {
            assert!(WORKFLOW.contains(&format!("platform: {}", platform.name())));
        }
        for (name, _) in jobs() {
            assert!(
                include_str!("../../docs/internals/releasing.md").contains(&format!("`{name}`")),
                "{name}"
            );
        }
    }

    #[test]
    fn the_workflows_use_the_oldest_supported_rust() {
        let line = concat!("RUSTUP_TOOLCHAIN: \"", env!("CARGO_PKG_RUST_VERSION"), "\"");
        assert!(WORKFLOW.contains(line) && include_str!("../../.github/workflows/test.yml").contains(line));
    }
}
