//! Compiles mimalloc without large pages (ADR 153). `libmimalloc-sys` has the source, but no feature for this option.
//!
//! Both builds are one object with the same symbols. This crate comes before its dependencies on the linker's command
//! line, so the linker takes this object and never needs the other.

use std::env::{self, VarError};
use std::path::PathBuf;

const SOURCE: &str = "src/allocator.c";

fn main() -> Result<(), VarError> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed={SOURCE}");
    // MSVC must compile the source as C++, so it keeps the build of `libmimalloc-sys`.
    if env::var("CARGO_CFG_TARGET_ENV")? == "msvc" {
        return Ok(());
    }
    let headers = PathBuf::from(env::var("DEP_MIMALLOC_INCLUDE_DIR")?);
    let sources = headers.with_file_name("src");
    let mut build = cc::Build::new();
    build.file(SOURCE).include(headers).include(sources);
    build.define("MI_ENABLE_LARGE_PAGES", "0");
    // With MIMALLOC_VERBOSE=1, the program prints this name after the version of mimalloc.
    build.define("MI_CMAKE_BUILD_TYPE", "no_large_pages");

    // The other options are those of a release build of `libmimalloc-sys`.
    build.define("MI_DEBUG", "0");
    build.define("MI_BUILD_RELEASE", None);
    build.define("NDEBUG", None);
    if env::var_os("CARGO_CFG_UNIX").is_some() {
        build.flag("-Wno-error=date-time");
        build.flag("-ftls-model=initial-exec");
    }
    build.warnings(false).compile("concord_mimalloc");
    Ok(())
}
