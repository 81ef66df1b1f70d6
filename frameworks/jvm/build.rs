//! Tells the linker that the library stays loaded: its threads go on after a class loader has dropped it.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-cdylib-link-arg=-Wl,-z,nodelete");
}
