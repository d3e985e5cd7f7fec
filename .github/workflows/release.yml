# A tag publishes the archive, and the image where the repository's variable IMAGE names one.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
  packages: write

jobs:
  archive:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - run: .ci/package "$PWD/dist/gauntlet"
      - run: .ci/try-install archive dist/gauntlet-linux-x86_64.tar.gz
      - run: gh release create "$GITHUB_REF_NAME" --generate-notes dist/gauntlet-linux-*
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
