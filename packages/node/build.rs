//! Has the linker leave Node.js's own functions to Node.js.

fn main() {
    napi_build::setup();
}
