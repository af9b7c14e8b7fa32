//! Lets the linker on macOS leave Python's symbols undefined until Python loads the library.

fn main() {
    pyo3_build_config::add_extension_module_link_args();
}
