//! Tests of the integrations through their public interface.

mod homeassistant;
