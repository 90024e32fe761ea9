# Publishes the crates and the book. See "Releasing" in CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

concurrency: release

jobs:
  metadata:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: .ci/check_release "$GITHUB_REF_NAME"

  # For a tag, this also tests the archives and builds the book.
  checks:
    needs: metadata
    uses: ./.github/workflows/ci.yml

  crates:
    needs: checks
    runs-on: ubuntu-24.04
    environment: crates-io
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      # A separate step, so that no build script sees the token.
      - run: cargo publish --workspace --locked --dry-run
      # It skips what is already published, so that the job can be repeated after a failure.
      - name: Publish
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
        run: |
          missing=()
          for name in $(cargo metadata --no-deps --format-version 1 | jq -r '.packages[] | select(.publish != []).name'); do
            (cd / && cargo info -q "$name@${GITHUB_REF_NAME#v}") || missing+=(-p "$name")
          done
          [ ${#missing[@]} -eq 0 ] || cargo publish --locked --no-verify "${missing[@]}"

  book:
    needs: crates
    runs-on: ubuntu-24.04
    permissions:
      id-token: write
      pages: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - id: deploy
        uses: actions/deploy-pages@v4
