// Builds the package when npm installs it from a git repository: `npm install git+URL`. Otherwise it has no effect, since who works on the
// repository builds with `cargo xtask`.

import { spawnSync } from "node:child_process";

// npm sets this when it makes a package of a repository for somebody else, and not for who works on it.
if (process.env.npm_package_resolved !== undefined) {
  const cargo = spawnSync("cargo", ["--version"], { encoding: "utf8" });
  if (cargo.status !== 0) {
    console.error(
      "cannot build skylark-mq from git: `cargo` was not found; install Rust 1.100 or later (https://rustup.rs), " +
        "or install a tarball built with `cargo xtask pack` on another host",
    );
    process.exit(1);
  }
  // The package is looked for in this folder.
  const { CARGO_TARGET_DIR: _elsewhere, ...env } = process.env;
  const built = spawnSync("cargo", ["xtask", "build-web"], { stdio: "inherit", env });
  process.exit(built.status ?? 1);
}
