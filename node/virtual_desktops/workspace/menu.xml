<openbox_menu xmlns="http://openbox.org/3.4/menu">
  <menu id="root-menu" label="Desktop">
    <item label="Terminal"><action name="Execute"><command>$terminal</command></action></item>
    $applications
    <menu id="client-list-combined-menu"/>
  </menu>
</openbox_menu>
