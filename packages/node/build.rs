//! Has the linker leave Node.js's own functions to Node.js.

fn main() {
    // With MinGW it would ask for `libnode.dll`. On Windows the functions are looked up at run time.
    if std::env::var_os("CARGO_CFG_WINDOWS").is_none() {
        napi_build::setup();
    }
}
