"""The end-to-end drills. chaos/drill.sh starts them."""
