//! Gives the programs the 8 MiB main stack on Windows that they have on Unix. The default there is 1 MiB.

fn main() {
    println!("cargo::rerun-if-changed=bins/build.rs");
    let target = std::env::var("TARGET").expect("cargo sets TARGET");
    if target.contains("-windows-") {
        let option = if target.ends_with("-msvc") { "/STACK:" } else { "-Wl,--stack," };
        println!("cargo::rustc-link-arg-bins={option}{}", 8 << 20);
    }
}
