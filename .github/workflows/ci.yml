name: ci
on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
permissions:
  contents: read

jobs:
  test:
    name: ${{ matrix.steps }}
    strategy:
      fail-fast: false
      matrix:
        steps:
          - format vet staticcheck darwin api
          - demo faults databases docker
          - tests
          - delivery
          - kernel
          - race
          - fuzz schedules
          - user
    runs-on: ubuntu-latest
    timeout-minutes: 45
    # .ci/run wants a bare Debian, and makes namespaces and containers of its own.
    container:
      image: golang:1.26.8-bookworm
      options: --privileged --volume /var/lib/docker
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # some tests build the released versions
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update -q && apt-get install -q -y docker.io docker-compose
      - run: |
          dockerd > /tmp/dockerd.log 2>&1 &
          timeout 60 sh -c 'until docker version; do sleep 1; done'
      - run: .ci/run install ${{ matrix.steps }}

  vulnerabilities:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: go run golang.org/x/vuln/cmd/govulncheck@latest ./...

  publish:
    if: github.ref_type == 'tag'
    needs: [test, vulnerabilities]
    runs-on: ubuntu-latest
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - name: The tag is the version in the source
        run: grep -qxF "const release = \"$GITHUB_REF_NAME\"" cmd/tandem/version.go
      - run: go run ./deploy/release "$RUNNER_TEMP/dist"
      - run: deploy/image.sh "$RUNNER_TEMP/dist"
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes "$RUNNER_TEMP"/dist/{tandem*,SHA256SUMS}
        env:
          GH_TOKEN: ${{ github.token }}
      - name: Push the image, if the repository's variable IMAGE says where
        if: vars.IMAGE != ''
        env:
          IMAGE: ${{ vars.IMAGE }}
          TOKEN: ${{ secrets.IMAGE_TOKEN || github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          docker login "${IMAGE%%/*}" --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          for architecture in amd64 arm64; do
            docker tag "tandem:$version-$architecture" "$IMAGE:$version-$architecture"
            docker push "$IMAGE:$version-$architecture"
          done
          docker manifest create "$IMAGE:$version" "$IMAGE:$version-"{amd64,arm64}
          docker manifest push "$IMAGE:$version"
