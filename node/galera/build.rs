//! Compiles the C files in `src/server`. MariaDB loads them as a shared library, so they cannot be linked into our program.

use std::error::Error;
use std::process::Command;
use std::{env, fs};

const PROVIDER: &str = "src/server/provider.c";
const AUDIT: &str = "src/server/audit.c";
const CONSUMERS: &str = "src/server/consumers.c";
const HEADER: &str = "src/server/library.h";
const GALERA: &str = "/usr/lib/galera/libgalera_smm.so";

fn main() -> Result<(), Box<dyn Error>> {
    for source in [PROVIDER, AUDIT, CONSUMERS, HEADER] {
        println!("cargo::rerun-if-changed={source}");
    }
    let out = env::var("OUT_DIR")?;
    let (stub, library) = (format!("{out}/galera.so"), format!("{out}/provider.so"));
    if env::var("CARGO_CFG_TARGET_OS")? != "linux" {
        // Members run only on Linux.
        return Ok(fs::write(library, "")?);
    }
    // The stub makes the library depend on Galera, which need not be installed here.
    compile(&["-xc", "/dev/null", &format!("-Wl,-soname,{GALERA}"), "-o", &stub])?;
    compile(&[PROVIDER, AUDIT, CONSUMERS, "-Wl,--no-as-needed,-z,now", &stub, "-o", &library])
}

/// Links no C library: the server brings its own. The target's linker is a C compiler.
/// `gnu2x` is C23, as the GCC of Debian 12 spells it.
fn compile(arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let compiler = env::var("RUSTC_LINKER").unwrap_or_else(|_| "cc".into());
    let flags = [
        "-std=gnu2x",
        "-shared",
        "-fPIC",
        "-O1",
        "-fexceptions",
        "-nostdlib",
        "-ffreestanding",
        "-fno-stack-protector",
    ];
    let status = Command::new(&compiler).args(flags).args(arguments).status()?;
    if status.success() { Ok(()) } else { Err(format!("{compiler} failed ({status})").into()) }
}
