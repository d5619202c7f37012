"""Routes and published ports during releases."""
