"""What the drills share. It imports no drill."""
