"""The audit stream: user activity, programs and opened files."""
