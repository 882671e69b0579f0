# Builds, tests and publishes a release: docs/internals/releasing.md. On a branch, it publishes nothing.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions: {}

concurrency:
  group: release-${{ github.ref }}

env:
  RUSTUP_TOOLCHAIN: "1.100"
  IMAGE: ghcr.io/${{ github.repository }}

jobs:
  version:
    runs-on: ubuntu-24.04
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - if: github.ref_type == 'tag'
        run: cargo xtask publish check --tag "$GITHUB_REF_NAME" # zizmor: ignore[use-trusted-publishing] not cargo publish

  test:
    needs: version
    permissions:
      contents: read
    uses: ./.github/workflows/test.yml # zizmor: ignore[self-repository] actionlint knows only this form

  advisories:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo install --locked cargo-deny@0.22.3
      - run: cargo deny check advisories

  build:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: x86_64-linux, runner: ubuntu-24.04 }
          - { platform: aarch64-linux, runner: ubuntu-24.04-arm }
          - { platform: aarch64-macos, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    permissions:
      contents: read
    env:
      PLATFORM: ${{ matrix.platform }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo xtask dist --platforms "$PLATFORM"
      - run: cargo xtask test python --wheels target/dist
      - name: Run the README's embedded program on the packed crates
        run: cargo xtask packages
      - if: runner.os == 'Linux'
        run: cargo xtask publish pack-image # zizmor: ignore[use-trusted-publishing] not cargo publish
      - uses: actions/upload-artifact@v7
        with:
          name: files-${{ matrix.platform }}
          path: target/dist
          if-no-files-found: error
          overwrite: true
      - uses: actions/upload-artifact@v7
        if: runner.os == 'Linux'
        with:
          name: image-${{ matrix.platform }}
          path: target/images
          if-no-files-found: error
          overwrite: true

  site:
    needs: version
    runs-on: ubuntu-24.04
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo xtask site
        env:
          XTASK_SITE_URL: ${{ vars.SITE_URL || format('https://{0}.github.io/{1}/', github.repository_owner, github.event.repository.name) }}
      - uses: actions/upload-artifact@v7
        with:
          name: site
          path: target/site
          if-no-files-found: error
          overwrite: true

  # Every job that publishes waits for this one, and so for all tests.
  collect:
    needs: [version, test, advisories, build, site]
    runs-on: ubuntu-24.04
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # One after the other, because each has the wheel of the Python package.
      - uses: actions/download-artifact@v8
        with:
          name: files-aarch64-macos
          path: target/dist
      - uses: actions/download-artifact@v8
        with:
          name: files-aarch64-linux
          path: target/dist
      - uses: actions/download-artifact@v8
        with:
          name: files-x86_64-linux
          path: target/dist
      - run: cargo xtask publish collect --image "$IMAGE" # zizmor: ignore[use-trusted-publishing] not cargo publish
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: target/dist
          if-no-files-found: error
          overwrite: true

  pypi:
    needs: collect
    if: github.ref_type == 'tag' && vars.PUBLISH_PYPI == 'true'
    strategy:
      fail-fast: false
      matrix:
        project: [concord-server, concord-kv]
    runs-on: ubuntu-24.04
    # PyPI creates only one project for each environment.
    environment: pypi-${{ matrix.project }}
    permissions:
      id-token: write # for trusted publishing
    env:
      PROJECT: ${{ matrix.project }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: release
      - run: sha256sum --check SHA256SUMS
        working-directory: release
      - run: mkdir dist && cp release/"${PROJECT//-/_}"-*.whl dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          skip-existing: true

  crates:
    needs: collect
    if: github.ref_type == 'tag' && vars.PUBLISH_CRATES == 'true'
    runs-on: ubuntu-24.04
    environment: crates
    permissions:
      contents: read
      id-token: write # for trusted publishing
    env:
      # Only a token can create a crate.
      HAS_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN != '' }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked --package xtask
      - id: trusted
        if: env.HAS_TOKEN != 'true'
        uses: rust-lang/crates-io-auth-action@v1
      - run: cargo xtask publish crates --tag "$GITHUB_REF_NAME"
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.trusted.outputs.token || secrets.CARGO_REGISTRY_TOKEN }}

  image:
    needs: collect
    if: github.ref_type == 'tag' && vars.PUBLISH_IMAGE == 'true'
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write # to push the image
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked --package xtask
      - uses: actions/download-artifact@v8
        with:
          pattern: image-*
          merge-multiple: true
          path: target/images
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - run: cargo xtask publish image --tag "$GITHUB_REF_NAME" --image "$IMAGE" # zizmor: ignore[use-trusted-publishing] not cargo publish

  chart:
    needs: [collect, image]
    if: github.ref_type == 'tag' && vars.PUBLISH_CHART == 'true'
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write # to push the chart
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked --package xtask
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: target/dist
      - run: helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - run: cargo xtask publish chart --tag "$GITHUB_REF_NAME" --image "$IMAGE" # zizmor: ignore[use-trusted-publishing] not cargo publish

  github:
    needs: collect
    if: github.ref_type == 'tag' && vars.PUBLISH_GITHUB == 'true'
    runs-on: ubuntu-24.04
    permissions:
      contents: write # to create the release
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked --package xtask
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: target/dist
      - run: cargo xtask publish github --tag "$GITHUB_REF_NAME" # zizmor: ignore[use-trusted-publishing] not cargo publish
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

  manual:
    needs: collect
    if: github.ref_type == 'tag' && vars.PUBLISH_MANUAL == 'true'
    runs-on: ubuntu-24.04
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    permissions:
      pages: write # to deploy the site
      id-token: write # to prove where it comes from
    env:
      # Pages refuses a run that has two artefacts of one name.
      ARTEFACT: pages-${{ github.run_attempt }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: site
          path: site
      - uses: actions/upload-pages-artifact@v5
        with:
          name: ${{ env.ARTEFACT }}
          path: site
      - id: pages
        uses: actions/deploy-pages@v5
        with:
          artifact_name: ${{ env.ARTEFACT }}
