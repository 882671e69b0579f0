//! The Helm chart. The packed chart names the published image, and is pushed below that name.

use std::path::Path;
use std::process::Command;

use super::image::{self, Image};
use super::{Remote, assets};
use crate::files::{self, Staging};
use crate::{Failure, VERSION, shell};

/// The line of the values that names the image.
const REPOSITORY: &str = "\n  repository: concord\n";

pub(super) fn file_name() -> String {
    format!("concord-{VERSION}.tgz")
}

/// Packs the chart into a directory.
pub(super) fn pack(image: &Image, directory: &Path) -> Result<(), Failure> {
    let staging = Staging::inside(directory)?;
    let (source, chart) = (
        shell::root().join("deploy/helm/concord"),
        staging.path().join("concord"),
    );
    shell::output(Command::new("cp").arg("-R").arg(source).arg(&chart))?;
    let values = chart.join("values.yaml");
    files::write(&values, &with_image(&files::read(&values)?, image)?)?;
    shell::run(
        Command::new("helm")
            .arg("package")
            .arg(chart)
            .arg("--destination")
            .arg(directory),
    )
}

fn with_image(values: &str, Image(name): &Image) -> Result<String, Failure> {
    if values.matches(REPOSITORY).count() != 1 {
        return Err(format!(
            "the chart's values need one line `{}`",
            REPOSITORY.trim()
        ));
    }
    Ok(values.replace(REPOSITORY, &format!("\n  repository: {name}\n")))
}

pub(super) fn publish(Image(name): &Image, directory: &Path, remote: Remote) -> Result<(), Failure> {
    assets::verify(directory)?;
    let charts = format!("oci://{name}/charts");
    let mut show = Command::new("helm");
    show.args([
        "show",
        "chart",
        &format!("{charts}/concord"),
        "--version",
        VERSION,
    ]);
    if image::is_published(remote(&mut show))? {
        shell::say(&format!("{charts}/concord {VERSION} is already published"));
        return Ok(());
    }
    remote(
        Command::new("helm")
            .arg("push")
            .arg(directory.join(file_name()))
            .arg(charts),
    )
    .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::publish::fake;

    fn image() -> Image {
        Image("registry.invalid/a".into())
    }

    #[test]
    fn the_packed_chart_names_the_published_image() {
        let values = with_image(include_str!("../../../deploy/helm/concord/values.yaml"), &image()).unwrap();
        assert!(values.contains("image:\n  repository: registry.invalid/a\n"));
        assert!(with_image("image: {}", &image()).is_err());
    }

    #[test]
    fn the_chart_is_pushed_only_if_the_registry_lacks_it() {
        let release = fake::release();
        for (answer, expected) in [
            (Err("a: not found"), (true, 1)),
            (Ok(""), (true, 0)),
            (Err("502"), (false, 0)),
        ] {
            let mut pushes = 0;
            let outcome = publish(&image(), release.path(), &mut |command| {
                if fake::words(command)[0] == "show" {
                    return Ok(answer?.to_owned());
                }
                pushes += 1;
                Ok(String::new())
            });
            assert_eq!((outcome.is_ok(), pushes), expected);
        }
    }
}
