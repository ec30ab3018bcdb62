"""The releases of deployed apps, and the settings of their installations."""
