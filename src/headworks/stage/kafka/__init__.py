"""Topics as sources and targets, and live changes to the chains that they form."""
