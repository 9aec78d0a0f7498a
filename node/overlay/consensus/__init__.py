"""The overlay's consensus components: the participant's adapter, witnessing and clock comparison."""
