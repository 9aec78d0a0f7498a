// Uses a sign-in link without a click, if the launcher opened it.
"use strict"
if (location.hash === "#follow") document.querySelector("main form").submit()
