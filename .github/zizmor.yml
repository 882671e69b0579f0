# The workflows name actions by their tags. Only the hosts of the repository and the registries may supply such actions.
rules:
  unpinned-uses:
    config:
      policies:
        actions/*: ref-pin
        pypa/gh-action-pypi-publish: ref-pin
        rust-lang/crates-io-auth-action: ref-pin
        "*": hash-pin
