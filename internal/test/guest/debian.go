package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// download fetches packages of a release of Debian into dir, with all that they depend on, and returns their files. It
// uses the host's mirror, and changes nothing of the host's own apt.
func download(ctx context.Context, dir, suite, arch string, packages ...string) ([]string, error) {
	mirrors, err := output(exec.CommandContext(ctx, "apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian"))
	if err != nil {
		return nil, err
	}
	mirror, _, _ := strings.Cut(mirrors, "\n")
	if mirror == "" {
		return nil, errors.New("apt knows no mirror of Debian; run apt-get update")
	}
	source := fmt.Sprintf("deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg target=Packages] %s %s main\n", mirror, suite)
	if err := errors.Join(
		os.MkdirAll(dir+"/lists/partial", 0o755), os.MkdirAll(dir+"/archives/partial", 0o755), os.WriteFile(dir+"/sources.list", []byte(source), 0o644),
	); err != nil {
		return nil, err
	}
	options := []string{
		"-oDir::Etc::SourceList=" + dir + "/sources.list", "-oDir::Etc::SourceParts=-", "-oDir::State=" + dir, "-oDir::Cache=" + dir,
		"-oDir::State::status=" + dir + "/status", "-oAPT::Architecture=" + arch, "-oAPT::Architectures=" + arch,
	}
	for _, command := range [][]string{{"update", "--error-on=any"}, append([]string{"install", "--download-only", "--yes", "--no-install-recommends"}, packages...)} {
		if _, err := output(exec.CommandContext(ctx, "apt-get", slices.Concat(options, command)...)); err != nil {
			return nil, err
		}
	}
	return filepath.Glob(dir + "/archives/*.deb")
}

// cached returns a folder of the cache, which fill makes if it is not there. Several guests may do that at once.
func cached(name string, fill func(dir string) error) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "tandem-guest", name)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	partial := fmt.Sprintf("%s.%d", dir, os.Getpid())
	defer os.RemoveAll(partial)
	if err := fill(partial); err != nil {
		return "", err
	}
	if err := os.Rename(partial, dir); err != nil && !errors.Is(err, os.ErrExist) {
		return "", err
	}
	return dir, nil
}
