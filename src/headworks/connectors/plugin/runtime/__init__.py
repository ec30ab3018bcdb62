"""The part of the plugin connector that runs in a stage."""
