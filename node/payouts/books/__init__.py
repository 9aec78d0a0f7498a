"""The treasury's income, cashbook and statement, and the payments that this node has received."""
