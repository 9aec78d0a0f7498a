"""File transfers between guests and the owner's shared directory."""
