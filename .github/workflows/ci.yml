name: ci
on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  short:
    if: github.event_name == 'pull_request' || (github.event_name == 'push' && github.ref_type == 'branch')
    strategy:
      fail-fast: false
      matrix:
        steps:
          - format vet staticcheck darwin api race
          - container tests e2e
          - demo delivery faults hiccups databases kernel user
    uses: ./.github/workflows/steps.yml
    with:
      arguments: install ${{ matrix.steps }}

  full:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    strategy:
      fail-fast: false
      matrix:
        steps:
          - format vet staticcheck darwin api tests container long user
          - e2e/apply e2e/election e2e/forwarding e2e/handover e2e/imported e2e/manual
          - e2e/matrix e2e/pools e2e/processes e2e/routing e2e/security e2e/status
          - demo delivery faults databases docker kernel
          - race daemon_race fuzz
          - schedules mutants hiccups
    uses: ./.github/workflows/steps.yml
    with:
      arguments: all install ${{ matrix.steps }}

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
    needs: [full, vulnerabilities]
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
