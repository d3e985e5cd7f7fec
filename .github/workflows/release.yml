# A tag publishes the archives, and the image where the repository's variable IMAGE names one.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
  packages: write

jobs:
  archive:
    strategy:
      matrix:
        runner: [ubuntu-latest, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
      - run: .ci/package "$PWD/dist/gauntlet"
      - run: .ci/try-install archive dist/gauntlet-linux-*.tar.gz
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          path: dist/gauntlet-linux-*

  publish:
    needs: archive
    runs-on: ubuntu-latest
    steps:
      - uses: actions/download-artifact@v7
        with: {path: dist, merge-multiple: true}
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --generate-notes dist/*
        env:
          GH_TOKEN: ${{ github.token }}

  image:
    if: vars.IMAGE != ''
    runs-on: ubuntu-latest
    env:
      IMAGE: ${{ vars.IMAGE }}:${{ github.ref_name }}
    steps:
      - uses: actions/checkout@v5
      - run: docker build -f Containerfile -t "$IMAGE" .
      - run: .ci/try-install image "$IMAGE"
      - run: |
          echo "$TOKEN" | docker login "${IMAGE%%/*}" -u "$GITHUB_ACTOR" --password-stdin
          docker push "$IMAGE"
        env:
          TOKEN: ${{ secrets.IMAGE_TOKEN || github.token }}
