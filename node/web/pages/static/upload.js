// Sends the chosen file as the body of a request. A form would make the server parse it, whatever its size.
(() => {
  const form = document.getElementById("upload");
  const [bar, outcome, button] = ["progress", "#outcome", "button"].map((selector) => form.querySelector(selector));
  button.disabled = false;

  function send(method, address, body, onSuccess) {
    const request = new XMLHttpRequest();
    request.open(method, address);
    request.responseType = "document";
    request.setRequestHeader("accept", "text/html");
    request.setRequestHeader("x-csrf", form.elements.csrf.value);
    request.setRequestHeader("x-passphrase", encodeURIComponent(form.elements.passphrase.value));
    request.upload.onprogress = ({ loaded, total }) => (bar.value = loaded / total);
    request.upload.onload = () => bar.removeAttribute("value");
    request.onloadend = () => {
      if (request.status === 200) return onSuccess(request.responseURL);
      const refusal = request.response?.querySelector("[role=alert]");
      outcome.replaceChildren(...(refusal?.childNodes ?? [outcome.dataset.failed]));
      outcome.hidden = button.disabled = false;
      bar.hidden = true;
    };
    request.send(body);
  }

  form.addEventListener("submit", (event) => {
    event.preventDefault();
    event.stopPropagation();
    const [file] = form.elements.file.files;
    outcome.hidden = button.disabled = true;
    bar.hidden = false;
    const upload = () => send("POST", form.action, file, (address) => location.assign(address));
    send("GET", `${form.action}?length=${file.size}`, null, upload);
  });
})();
